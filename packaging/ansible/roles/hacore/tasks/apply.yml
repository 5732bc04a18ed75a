---
- name: Require the success of all hosts before a change of the services
  ansible.builtin.assert:
    that: hacore_failed | length == 0
    fail_msg: >-
      The cluster file was not applied, because {{ hacore_failed | join(', ') }} may lack what its services need.
      Fix that machine, or leave it out with --limit.
    quiet: true
  vars:
    hacore_failed: "{{ ansible_play_hosts_all | reject('in', ansible_play_hosts) | list }}"

# The file may have passwords. Without no_log, Ansible would write `stdin` to the journal of the node.
- name: Compare and apply
  when: not (ansible_check_mode and hacore_is_new)
  delegate_to: "{{ hacore_contact }}"
  vars:
    hacore_apply: "{{ ['hacore', 'apply', '-'] + hacore_apply_options }}"
    hacore_text: |
      {{ lookup('ansible.builtin.file', hacore_cluster_file, lstrip=false) }}
      {{ lookup('ansible.builtin.file', hacore_devices_file) if hacore_devices_file else '' }}
  block:
    - name: Compare the file with the cluster
      ansible.builtin.command:
        argv: "{{ hacore_apply + ['--dry-run'] }}"
        stdin: "{{ hacore_text }}"
      check_mode: false
      no_log: true
      register: hacore_preview
      changed_when: false

    - name: Show the differences
      ansible.builtin.debug:
        msg: "{{ hacore_preview.stdout_lines + hacore_preview.stderr_lines }}"

    - name: Run hacore apply
      ansible.builtin.command:
        argv: "{{ hacore_apply + ['--json'] + (['--dry-run'] if ansible_check_mode else []) }}"
        stdin: "{{ hacore_text }}"
      check_mode: false
      no_log: true
      register: hacore_applied
      changed_when: (hacore_applied.stdout | default('{}', true) | from_json).changed | default(false)
  rescue:
    # In check mode, the file may name a node that would have joined.
    - name: Show the error that no_log has hidden
      ansible.builtin.assert:
        that: ansible_check_mode and hacore_empty | length > 0
        fail_msg: "{{ hacore_error }}"
        success_msg: "The file cannot be compared before {{ hacore_empty | join(', ') }} has joined: {{ hacore_error }}"
