"""The lockstep simulator: daemons run one round after the other, as in Proxmox VE's own test cases."""
