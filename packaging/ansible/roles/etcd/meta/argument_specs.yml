---
argument_specs:
  main:
    short_description: Runs an etcd cluster with mutual TLS, and enrols its applications
    options:
      etcd_group:
        description: The inventory group of the voting members. Other hosts get only the package and their applications.
        type: str
      etcd_name:
        description: The member's name.
        type: str
      etcd_address:
        description: The address of a member that joins later. By default it is the one from which it reaches the cluster.
        type: str
      etcd_prepared_dir:
        description: >-
          The directory on the controller that C(etcd prepare) has written. Only a new cluster needs it. The role deletes
          each member's token there once the member serves.
        type: str
      etcd_repository:
        description: The URL above the repositories C(yum) and C(apt). If it is empty, the role adds no repository.
        type: str
      etcd_repository_key:
        description: The file on the controller with the public key of the repositories.
        type: str
      etcd_version:
        description: The package's version with its release, or C(latest). If it is empty, an installed package stays.
        type: str
      etcd_settings:
        description: Values by the names of the server's flags. Null removes a setting.
        type: dict
      etcd_applications:
        description: The applications on this host that get a client certificate.
        type: list
        elements: dict
        options:
          name:
            description: The name in the certificate, which is the etcd user.
            type: str
            required: true
          role:
            description: What the certificate permits. The default is application.
            type: str
            choices: [application, monitor, administrator]
          pki_dir:
            description: The directory for its certificates.
            type: str
            required: true
          owner:
            description: The existing system user who owns that directory.
            type: str
            required: true
          on_renew:
            description: A shell command that root runs after each renewal.
            type: str
      etcd_migrate:
        description: Whether members that run the distribution's Go etcd are migrated.
        type: bool
      etcd_client_environment:
        description: The C(ETCDCTL_*) variables with which a host reaches its own member, if that has been migrated.
        type: dict
      etcd_mutual_tls:
        description: >-
          With C(offer), migrated members get the built-in CAs, and keep accepting what they accept now. C(require) also ends
          that transition, unless an old client has been seen.
        type: str
        choices: ["", offer, require]
      etcd_old_ca_key:
        description: The path, on the group's first host, of the key of the CA that the clients trust.
        type: str
      etcd_seen_within:
        description: How long no old client must have been seen before C(require) ends the transition.
        type: str
      etcd_timeout:
        description: The seconds to wait for a join, and at least for a healthy cluster.
        type: int
