---
# meta/argument_specs.yml describes these.
etcd_group: etcd
etcd_name: "{{ inventory_hostname }}"
etcd_address: ""
etcd_prepared_dir: ""
etcd_repository: ""
etcd_repository_key: etcd.asc
etcd_version: ""
etcd_settings: {}
etcd_applications: []
etcd_migrate: false
etcd_client_environment: {}
etcd_mutual_tls: ""
etcd_old_ca_key: ""
etcd_seen_within: 24h
etcd_timeout: 300
