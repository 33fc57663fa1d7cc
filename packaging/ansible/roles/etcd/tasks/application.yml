---
- name: Enrol an application
  vars:
    _etcd_wanted_name: "{{ etcd_application.name }}"
    _etcd_flags:
      - --pki-dir={{ etcd_application.pki_dir }}
      - --owner={{ etcd_application.owner }}
      - --on-renew={{ etcd_application.on_renew | default('') }}
  block:
    - name: Keep its certificate if it has one
      ansible.builtin.import_tasks: enrolled.yml

    - name: Refuse a certificate with another role
      vars:
        _etcd_wanted_role: "{{ etcd_application.role | default('application') }}"
      ansible.builtin.fail:
        msg: >-
          The inventory gives {{ etcd_application.name }} the role {{ _etcd_wanted_role }}, but its certificate has the role
          {{ _etcd_report.client_role }}. Use that role, or revoke the certificate and delete {{ etcd_application.pki_dir }}.
      when: _etcd_report.client_role | default(_etcd_wanted_role) != _etcd_wanted_role

    - name: Get its certificate
      when: _etcd_needs_token and not ansible_check_mode
      block:
        - name: Look for the cluster
          ansible.builtin.import_tasks: issuers.yml
          vars:
            _etcd_hosts: "{{ _etcd_members }}"

        - name: Check that a member can issue
          ansible.builtin.assert:
            that: _etcd_issuers | length > 0
            fail_msg: No host of the group {{ etcd_group }} runs a serving member and has the CA keys. Run `etcdctl doctor` on a member.
            quiet: true

        - name: Admit the application
          ansible.builtin.include_tasks: admit.yml
          vars:
            _etcd_command: "{{ ['join'] + _etcd_flags }}"
            _etcd_token_flags:
              - --role={{ etcd_application.role | default('client') }}
              - --name={{ etcd_application.name }}
