// etcd's own end-to-end tests, built as they are. The sums are kept beside, so that the same source is built
// everywhere, also where the checksum database cannot be asked.
module e2e

go 1.27.0

require go.etcd.io/etcd/tests/v3 v3.5.33
