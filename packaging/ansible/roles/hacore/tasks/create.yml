---
- name: Refuse to create a second cluster
  ansible.builtin.assert:
    that: hacore_others | length == 0
    fail_msg: >-
      hacore runs on no node that answers, but there may be a cluster on {{ hacore_others | join(', ') }}.
      So no cluster was created. Run `systemctl start hacore` on its nodes, or see docs/disasters.md#most-machines-are-lost.
    quiet: true
  vars:
    hacore_others: "{{ hacore_machines | reject('in', hacore_empty + [hacore_contact]) | list }}"

- name: Require all machines for a new cluster
  ansible.builtin.assert:
    that: hacore_machines | reject('in', ansible_play_hosts) | list | length == 0
    fail_msg: A new cluster needs all of {{ hacore_machines | join(', ') }}. Fix those that have failed, and omit --limit.
    quiet: true

- name: Require a third vote or fence devices for two nodes
  ansible.builtin.assert:
    that: (hacore_nodes | length == 2) == (hacore_witness | length > 0 or hacore_is_pair)
    fail_msg: A new cluster of two nodes needs hacore_witness or hacore_devices_file. Any other must have no witness.
    quiet: true

# If this fails, the other machines must stay empty. Otherwise the next run would refuse to continue it.
- name: Set up the first node
  any_errors_fatal: true
  when: inventory_hostname == hacore_contact and not ansible_check_mode
  block:
    - name: Copy the fence devices of a pair
      ansible.builtin.copy:
        src: "{{ hacore_devices_file }}"
        dest: /etc/hacore/devices.toml
        mode: "0600"
      diff: false
      when: hacore_is_pair

    # The nodes that are named here vote in etcd. Any others are added when they join.
    - name: Run hacore cluster create
      ansible.builtin.command: >-
        hacore cluster create
        {% for node in hacore_voters %}
        --node {{ hostvars[node].inventory_hostname_short }}={{ hostvars[node].hacore_address }}
        {% endfor %}
        {{ '--witness' if hacore_witness else '' }}
        {{ '--pair /etc/hacore/devices.toml' if hacore_is_pair else '' }}
      vars:
        hacore_voters: "{{ hacore_nodes[:5] if hacore_nodes | length >= 5 else hacore_nodes[:3] }}"
      register: hacore_creation
      changed_when: true

- name: Report the new cluster
  ansible.builtin.debug:
    msg: "{{ 'The cluster would be created.' if ansible_check_mode else hacore_creation.stderr_lines }}"
  when: inventory_hostname == hacore_contact
  changed_when: ansible_check_mode
