package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"reflect"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// clearIfEqual clears a field that etcd 3.6 added and etcd 3.5 leaves out. Another value than the
// expected one stays, and so fails the comparison.
func clearIfEqual(response any, name string, expected int64) {
	if field := reflect.ValueOf(response).Elem().FieldByName(name); field.IsValid() && field.Int() == expected {
		field.SetZero()
	}
}

func playMaintenance(ctx context.Context, c *clientv3.Client, r *record) error {
	endpoint := c.Endpoints()[0]
	status, err := c.Status(ctx, endpoint)
	if err == nil {
		// The two servers may have different versions.
		status.Version = ""
		// The storage version of 3.6 is an unknown field to the 3.5 client.
		status.XXX_unrecognized = nil
		if field := reflect.ValueOf(status).Elem().FieldByName("StorageVersion"); field.IsValid() {
			field.SetString("")
		}
		clearIfEqual(status, "DbSizeQuota", 2<<30)
		// No downgrade is under way, so the message must be empty.
		if field := reflect.ValueOf(status).Elem().FieldByName("DowngradeInfo"); field.IsValid() &&
			!field.IsNil() && field.Elem().IsZero() {
			field.SetZero()
		}
	}
	r.keep("status", status, err)
	members, err := c.MemberList(ctx)
	if err == nil {
		for _, member := range members.Members {
			member.ClientURLs = nil
		}
	}
	r.keep("members", members, err)
	alarms, err := c.AlarmList(ctx)
	r.keep("alarms", alarms, err)
	disarmed, err := c.AlarmDisarm(ctx, &clientv3.AlarmMember{})
	r.keep("disarm", disarmed, err)
	defragmented, err := c.Defragment(ctx, endpoint)
	r.keep("defragment", defragmented, err)
	hash, err := c.HashKV(ctx, endpoint, 0)
	if err == nil {
		// The hash covers lease ids, which each server chooses itself.
		hash.Hash = 0
		clearIfEqual(hash, "HashRevision", hash.Header.Revision)
		// The same field, number 4, as the 3.5 client sees it.
		if bytes.Equal(hash.XXX_unrecognized, binary.AppendUvarint([]byte{4 << 3}, uint64(hash.Header.Revision))) {
			hash.XXX_unrecognized = nil
		}
	}
	r.keep("hash", hash, err)
	return nil
}
