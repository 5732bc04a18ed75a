---
argument_specs:
  main:
    short_description: Set up a cluster of hacore, and apply its cluster file
    description: The guide is docs/install.md#ansible.
    options:
      hacore_package:
        description: The Debian package of hacore, as a file on the control node.
        type: path
        required: true
      hacore_address:
        description: The IP address at which the other machines reach this one. Set it per host, in the inventory.
        type: str
        required: true
      hacore_machines:
        description: The inventory names of all nodes and of the witness. The default is the group hacore.
        type: list
        elements: str
      hacore_witness:
        description: The inventory name of the machine that only votes in etcd.
        type: str
        default: ""
      hacore_packages:
        description: Further Debian packages for the nodes, such as fence agents.
        type: list
        elements: str
        default: []
      hacore_secrets:
        description: By file name, the content of files in /etc/hacore that only root can read. Only nodes get them.
        type: dict
        default: {}
      hacore_notify_urls:
        description: The recipients of notifications. Without any, /etc/hacore/notify.urls is left alone.
        type: list
        elements: str
        default: []
      hacore_cluster_file:
        description: The cluster file, on the control node. Without one, nothing is applied.
        type: path
        default: ""
      hacore_devices_file:
        description: A file with only fence devices, which is applied as a part of the cluster file. A pair needs it.
        type: path
        default: ""
      hacore_apply_options:
        description: The options of hacore apply.
        type: list
        elements: str
        default: [--prune, --stop, --restart, now]
      hacore_replace:
        description: >-
          The inventory name of a machine that takes the place of a lost one. This confirms that the old machine is off;
          otherwise its services run twice. So give it only on the command line.
        type: str
        default: ""
