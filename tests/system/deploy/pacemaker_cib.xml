<configuration>
  <crm_config>
    <cluster_property_set id="cib-bootstrap-options">
      <nvpair id="watchdog" name="stonith-watchdog-timeout" value="60"/>
    </cluster_property_set>
  </crm_config>
  <resources>
    <group id="shop">
      <meta_attributes id="shop-meta">
        <nvpair id="shop-stickiness" name="resource-stickiness" value="100"/>
      </meta_attributes>
      <primitive id="shop-ip" class="ocf" provider="heartbeat" type="IPaddr2">
        <instance_attributes id="ip">
          <nvpair id="ip-1" name="ip" value="10.0.0.50"/>
          <nvpair id="ip-2" name="cidr_netmask" value="24"/>
        </instance_attributes>
        <operations><op id="ip-monitor" name="monitor" interval="10s" timeout="60s"/></operations>
      </primitive>
      <primitive id="shop-disk" class="ocf" provider="heartbeat" type="Filesystem">
        <instance_attributes id="disk">
          <nvpair id="disk-1" name="device" value="/dev/disk/by-id/SHARED"/>
          <nvpair id="disk-2" name="directory" value="/srv/shop"/>
          <nvpair id="disk-3" name="fstype" value="ext4"/>
        </instance_attributes>
        <operations><op id="disk-monitor" name="monitor" interval="20s" timeout="60s"/></operations>
      </primitive>
      <primitive id="shop-db" class="ocf" provider="heartbeat" type="pgsql">
        <instance_attributes id="db">
          <nvpair id="db-1" name="pgdata" value="/srv/shop/data"/>
          <nvpair id="db-2" name="pgctl" value="/usr/lib/postgresql/17/bin/pg_ctl"/>
          <nvpair id="db-3" name="psql" value="/usr/lib/postgresql/17/bin/psql"/>
        </instance_attributes>
        <operations>
          <op id="db-monitor" name="monitor" interval="30s" timeout="60s"/>
          <op id="db-start" name="start" interval="0" timeout="120s"/>
          <op id="db-stop" name="stop" interval="0" timeout="120s"/>
        </operations>
      </primitive>
    </group>
  </resources>
  <constraints>
    <rsc_location id="shop-prefers-beta" rsc="shop" node="beta" score="50"/>
  </constraints>
</configuration>
