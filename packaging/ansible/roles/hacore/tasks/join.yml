---
# The invitation passes through the control node, so the machines need no logins on each other.
- name: Set up a further machine
  when: not ansible_check_mode
  vars:
    hacore_invite: >-
      hacore node invite {{ inventory_hostname_short }}
      {{ ([hacore_address] + hacore_addresses.stdout.split()) | unique | join(' ') }}
  block:
    - name: List the addresses for the certificate
      ansible.builtin.command: hostname --all-ip-addresses
      register: hacore_addresses
      changed_when: false

    - name: Run hacore node invite
      ansible.builtin.command: "{{ hacore_invite }} {{ '--witness --no-wait' if hacore_is_witness else '' }}"
      delegate_to: "{{ hacore_contact }}"
      throttle: 1
      no_log: true
      register: hacore_invitation
      changed_when: true

    - name: Run hacore node join
      ansible.builtin.command:
        cmd: hacore node join --invitation - {{ '--replace --yes' if inventory_hostname == hacore_replace else '' }}
        stdin: "{{ hacore_invitation.stdout | string }}" # or Ansible before 2.19 rewrites the JSON
      throttle: 1
      no_log: true
      register: hacore_join
      changed_when: true

    - name: Give the witness its vote
      ansible.builtin.command: "{{ hacore_invite }} --witness"
      delegate_to: "{{ hacore_contact }}"
      when: hacore_is_witness
      no_log: true
      changed_when: true
  rescue:
    - name: Show the error that no_log has hidden
      ansible.builtin.fail:
        msg: "{{ hacore_error }}"

- name: Report the join
  ansible.builtin.debug:
    msg: "{{ 'This machine would join the cluster.' if ansible_check_mode else hacore_join.stderr_lines }}"
  changed_when: ansible_check_mode
