---
# An empty Debian has neither Python, which modules need, nor python3-apt. So these tasks call apt-get, as the guide does.
- name: Look for missing packages
  ansible.builtin.raw: dpkg-query --show --showformat='${Status}\n' {{ hacore_dependencies | map('quote') | join(' ') }}
  check_mode: false
  register: hacore_missing
  failed_when: hacore_missing.rc not in [0, 1]
  changed_when: hacore_missing.stdout.count(' ok installed') < hacore_dependencies | unique | length

- name: Install the missing packages # noqa: no-handler the next task needs them
  ansible.builtin.raw: "{{ hacore_install }} || { {{ hacore_apt }} update && {{ hacore_install }}; }"
  vars:
    hacore_install: >-
      {{ hacore_apt }} install --no-upgrade --no-install-recommends {{ hacore_dependencies | map('quote') | join(' ') }}
  when: hacore_missing is changed
  changed_when: true

- name: Install hacore
  when: not (ansible_check_mode and hacore_missing is changed)
  block:
    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ hacore_package }}"
        dest: /var/cache/hacore.deb
        mode: "0644"

    # An upgrade restarts the daemons, which only one node may do at a time.
    - name: Install the package
      ansible.builtin.raw: "{{ hacore_apt }} install /var/cache/hacore.deb"
      throttle: 1
      register: hacore_installation
      changed_when: "'Setting up ' in hacore_installation.stdout"
      failed_when: >-
        hacore_installation.rc != 0 or 'may not be running' in hacore_installation.stdout + hacore_installation.stderr

    - name: Create the directory of hacore
      ansible.builtin.file:
        path: /etc/hacore
        state: directory
        mode: "0755"

    - name: Write the secrets
      ansible.builtin.copy:
        content: "{{ hacore_files[item] | string }}"
        dest: /etc/hacore/{{ item }}
        mode: "0600"
      vars:
        hacore_urls: "{{ {'notify.urls': hacore_notify_urls | join(hacore_newline) + hacore_newline} }}"
        hacore_newline: "\n"
        hacore_files: "{{ hacore_secrets | combine(hacore_urls if hacore_notify_urls else {}) }}"
      loop: "{{ hacore_files | list }}"
      when: not hacore_is_witness
      no_log: true
