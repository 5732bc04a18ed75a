---
galaxy_info:
  namespace: hacore
  role_name: hacore
  author: The hacore developers
  description: Sets up a cluster of hacore on empty Debian machines, and applies its cluster file.
  license: Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [all]
