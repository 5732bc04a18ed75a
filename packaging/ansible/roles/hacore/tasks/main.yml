---
- name: Check the inventory
  ansible.builtin.assert:
    that:
      - inventory_hostname in hacore_machines
      - hacore_witness in hacore_machines + [""]
    fail_msg: hacore_machines, by default the group hacore, must list this host and hacore_witness.
    quiet: true

- name: Install the software and the secrets
  ansible.builtin.import_tasks: install.yml

# This also asks the machines that --limit leaves out, because the cluster may exist only there.
# A witness whose etcd does not answer counts as ready, because a new invitation would take its vote away.
# Each host asks, because with run_once, an unreachable machine would end the play despite ignore_unreachable.
- name: Inspect all machines
  ansible.builtin.raw: |
    if systemctl is-active --quiet hacore; then echo ready
    elif ! test -e /etc/hacore/hacore.toml -o -e /var/lib/etcd/hacore; then echo empty
    elif {{ (item == hacore_witness) | lower }} && grep -qx witness /etc/hacore/origin &&
      test -e /var/lib/etcd/hacore/member/wal && ! hacore doctor --json | grep -q node_without_vote; then echo ready
    else echo begun
    fi
  loop: "{{ hacore_machines }}"
  delegate_to: "{{ item }}"
  throttle: 5 # sshd limits its sessions
  ignore_unreachable: true
  check_mode: false
  changed_when: false
  register: hacore_inspection

# A machine that joins while a node is down takes the vote of that node.
- name: Require an answer of all machines before a set-up
  ansible.builtin.assert:
    that: hacore_silent | length == 0
    fail_msg: >-
      {{ inventory_hostname }} was not set up, because {{ hacore_silent | join(', ') }} did not answer.
      Start that machine. If it is lost for good, remove it from the inventory.
    quiet: true
  when: inventory_hostname in hacore_pending

- name: Create the cluster
  ansible.builtin.import_tasks: create.yml
  when: hacore_is_new

- name: Join the nodes
  ansible.builtin.import_tasks: join.yml
  when: inventory_hostname in hacore_pending and inventory_hostname not in [hacore_contact, hacore_witness]

# etcd admits only one new member at a time, and the invitation of a witness already adds its member.
- name: Join the witness
  ansible.builtin.import_tasks: join.yml
  when: inventory_hostname in hacore_pending and hacore_is_witness

# With `serial`, too, all other hosts are done when the last one gets here.
- name: Apply the cluster file
  ansible.builtin.import_tasks: apply.yml
  when: hacore_cluster_file | length > 0 and inventory_hostname == ansible_play_hosts | last
