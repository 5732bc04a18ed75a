"""What would follow if hacore did one thing as Proxmox VE HA does: verdicts on :mod:`hacore_lab.pve`, and its model."""
