# Gives hacore its $libraries, and the servers what they need to start. No unit is changed.
cp -ru "$libraries/." usr/lib/python3/dist-packages/
ln -s /proc/self/fd dev/fd
ln -s /proc/self/fd/1 dev/stdout
ln -s /proc/self/fd/2 dev/stderr
echo 'subnet 100.64.0.0 netmask 255.192.0.0 {}' > etc/dhcp/dhcpd.conf
echo 'INTERFACESv4=eth0' > etc/default/isc-dhcp-server
sed -i 's/^myhostname.*/myhostname = mail.example.org/' etc/postfix/main.cf
echo 'options { directory "/var/cache/bind"; recursion no; dnssec-validation no; };' > etc/bind/named.conf.options
