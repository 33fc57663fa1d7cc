<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>etcd</short>
  <description>A member of an etcd cluster: clients connect to port 2379, other members to 2380, and machines that join or renew certificates to the issuer on 2382.</description>
  <port protocol="tcp" port="2379"/>
  <port protocol="tcp" port="2380"/>
  <port protocol="tcp" port="2382"/>
</service>
