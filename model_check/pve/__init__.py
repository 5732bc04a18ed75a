"""What would follow if hacore did one thing as Proxmox VE HA does: verdicts on :mod:`model_check.pve_rows`."""
