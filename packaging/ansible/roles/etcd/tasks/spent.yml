---
# A token of a member that serves is of no further use, and the first one holds the CA keys.
- name: Delete the prepared token from the controller
  vars:
    _etcd_token_file: "{{ lookup('ansible.builtin.first_found', [etcd_prepared_dir ~ '/' ~ etcd_name ~ '.token'], errors='ignore') }}"
  when: _etcd_token_file is truthy
  block:
    - name: Delete the file
      ansible.builtin.file:
        path: "{{ _etcd_token_file }}"
        state: absent
      delegate_to: localhost
      become: false
      vars:
        ansible_become: false
  rescue:
    - name: Say that the file is left
      ansible.builtin.debug:
        msg: "{{ _etcd_token_file }} cannot be deleted. Delete it yourself, because the first member's token contains the CA keys."
