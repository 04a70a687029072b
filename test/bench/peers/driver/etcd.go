//go:build etcd

// etcd through clientv3, its own Go client.

package main

import (
	"context"

	"go.etcd.io/etcd/clientv3"
	"google.golang.org/grpc/status"
)

type etcd struct{ client *clientv3.Client }

// A connection carries any number of requests at once, so workers share it.
func connectionCount(j job) int { return j.Clients }

func connect(ctx context.Context, endpoint string) (store, error) {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}})
	if err != nil {
		return nil, err
	}
	// The client connects lazily. This read keeps the handshake out of the measurement.
	_, err = client.Get(ctx, "connect")
	return etcd{client}, err
}

func (e etcd) get(ctx context.Context, key string) error {
	return requireEntry(e.client.Get(ctx, key))
}

func (e etcd) scan(ctx context.Context, from string, limit int64) error {
	return requireEntry(e.client.Get(ctx, from, clientv3.WithFromKey(), clientv3.WithLimit(limit)))
}

func requireEntry(response *clientv3.GetResponse, err error) error {
	if err == nil && len(response.Kvs) == 0 {
		return errMissing
	}
	return err
}

func (e etcd) list(ctx context.Context, prefix string) (map[string]entry, error) {
	response, err := e.client.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	entries := map[string]entry{}
	for _, found := range response.Kvs {
		entries[string(found.Key)] = entry{string(found.Value), found.ModRevision}
	}
	return entries, nil
}

func (e etcd) put(ctx context.Context, key, value string) error {
	_, err := e.client.Put(ctx, key, value)
	return err
}

func (e etcd) putIf(ctx context.Context, key, value string, version int64) (int64, error) {
	response, err := e.client.Txn(ctx).If(hasVersion(key, version)).Then(clientv3.OpPut(key, value)).Commit()
	if err != nil {
		return 0, err
	}
	if !response.Succeeded {
		return 0, errChanged
	}
	return response.Header.Revision, nil
}

func hasVersion(key string, version int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.ModRevision(key), "=", version)
}

func (e etcd) putAll(ctx context.Context, keys, values []string) error {
	_, err := e.client.Txn(ctx).Then(puts(keys, values)...).Commit()
	return err
}

func puts(keys, values []string) []clientv3.Op {
	operations := make([]clientv3.Op, len(keys))
	for index, key := range keys {
		operations[index] = clientv3.OpPut(key, values[index])
	}
	return operations
}

// update reads both keys in one request, and commits if their revisions are unchanged. A failed commit returns their current
// values, so a retry costs one request.
func (e etcd) update(ctx context.Context, keys [2]string, change func([2]string) ([2]string, error)) error {
	gets := []clientv3.Op{clientv3.OpGet(keys[0]), clientv3.OpGet(keys[1])}
	response, err := e.client.Txn(ctx).Then(gets...).Commit()
	for err == nil {
		var values [2]string
		var unchanged [2]clientv3.Cmp
		for index, key := range keys {
			found := response.Responses[index].GetResponseRange().Kvs
			if len(found) == 0 {
				return errMissing
			}
			values[index], unchanged[index] = string(found[0].Value), hasVersion(key, found[0].ModRevision)
		}
		if values, err = change(values); err != nil {
			return err
		}
		response, err = e.client.Txn(ctx).If(unchanged[:]...).Then(puts(keys[:], values[:])...).Else(gets...).Commit()
		if err == nil && response.Succeeded {
			break
		}
	}
	return err
}

func (e etcd) close() { e.client.Close() }

func errorName(err error) string {
	if s, ok := status.FromError(err); ok {
		return s.Code().String()
	}
	return err.Error()
}
