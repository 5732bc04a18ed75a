---
hacore_nodes: "{{ hacore_machines | reject('eq', hacore_witness) | list }}"
hacore_is_witness: "{{ inventory_hostname == hacore_witness }}"
hacore_is_pair: "{{ hacore_machines | length == 2 and hacore_devices_file | length > 0 }}"
hacore_dependencies: "{{ ['python3', 'etcd-server', 'etcd-client'] + ([] if hacore_is_witness else hacore_packages) }}"
hacore_apt: >-
  DEBIAN_FRONTEND=noninteractive LC_ALL=C apt-get --yes --quiet --no-remove
  -o DPkg::Lock::Timeout=300 -o DPkg::Options::=--force-confold

# The machines by their state. One that has not answered is in none of these lists.
hacore_answers: "{{ hacore_inspection.results | selectattr('stdout_lines', 'defined') | list }}"
hacore_empty: "{{ hacore_answers | selectattr('stdout_lines', 'contains', 'empty') | map(attribute='item') | list }}"
hacore_begun: "{{ hacore_answers | selectattr('stdout_lines', 'contains', 'begun') | map(attribute='item') | list }}"
hacore_ready: "{{ hacore_answers | selectattr('stdout_lines', 'contains', 'ready') | map(attribute='item') | list }}"
hacore_pending: "{{ hacore_empty + hacore_begun }}"
hacore_silent: "{{ hacore_machines | reject('in', hacore_pending + hacore_ready) | list }}"

hacore_running_nodes: "{{ hacore_nodes | select('in', hacore_ready) | list }}"
hacore_is_new: "{{ hacore_running_nodes | length == 0 }}"
# The node that creates the cluster, invites the other machines, and applies the cluster file.
hacore_contact: "{{ (hacore_running_nodes + hacore_nodes) | first }}"

# hacore writes no secrets to stderr.
hacore_error: "{{ ansible_failed_result.stderr | default(ansible_failed_result.msg, true) }}"
