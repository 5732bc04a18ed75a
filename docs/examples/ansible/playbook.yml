# Applies cluster.toml to a cluster, through one of its nodes. With --check, it only lists the changes.
- name: Configure hacore
  hosts: hacore[0]
  gather_facts: false
  vars:
    hacore_directory: /etc/hacore
  tasks:
    - name: Check that the services survive the failure of any node
      ansible.builtin.command:
        argv: [hacore, plan, failures, /dev/stdin]
        stdin: "{{ lookup('ansible.builtin.file', 'cluster.toml') }}"
      check_mode: false
      changed_when: false

    - name: Apply the file
      ansible.builtin.command:
        argv: "{{ ['hacore', '-C', hacore_directory, 'apply', '/dev/stdin', '--prune', '--json'] + mode }}"
        stdin: "{{ lookup('ansible.builtin.file', 'cluster.toml') }}"
      vars:
        mode: "{{ ['--dry-run'] if ansible_check_mode else ['--restart', 'now', '--timeout', '300'] }}"
      check_mode: false
      register: applied
      changed_when: applied.stdout != '' and (applied.stdout | from_json).changed | default(false)

    - name: List the changes
      ansible.builtin.debug:
        msg: "{{ (applied.stdout | from_json).differences }}"
      when: applied is changed
