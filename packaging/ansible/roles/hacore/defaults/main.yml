---
# meta/argument_specs.yml describes these variables.
hacore_machines: "{{ groups['hacore'] }}"
hacore_witness: ""
hacore_packages: []
hacore_secrets: {}
hacore_notify_urls: []
hacore_cluster_file: ""
hacore_devices_file: ""
hacore_apply_options: [--prune, --stop, --restart, now]
hacore_replace: ""
