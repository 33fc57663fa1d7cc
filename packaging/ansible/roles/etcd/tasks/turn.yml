---
# Ansible runs includes with different items one after the other, in the order in which it first sees them. Every host
# includes this file for all items, so that order is the inventory's, whichever host is the quickest.
- name: Give the turn to {{ etcd_turn }}
  ansible.builtin.include_tasks: "{{ _etcd_turn_tasks }}"
  when: inventory_hostname == etcd_turn
