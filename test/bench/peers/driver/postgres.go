//go:build postgres

// PostgreSQL through pgx, which prepares each statement once per connection. The table is that of ../postgres-cluster.ts.
// Every operation takes as many round trips as it does with etcd.

package main

import (
	"context"
	"errors"

	"github.com/jackc/pgconn"
	"github.com/jackc/pgx/v4"
)

const (
	insertOne   = "INSERT INTO items (key, value) VALUES ($1, $2)"
	orOverwrite = " ON CONFLICT (key) DO UPDATE SET value = excluded.value, version = items.version + 1"
	updateOne   = "UPDATE items SET value = $2, version = version + 1 WHERE key = $1"
	// These two lock their rows in the order of the keys, so that transactions cannot deadlock.
	insertAll = "INSERT INTO items (key, value) SELECT * FROM unnest($1::text[], $2::bytea[]) ORDER BY 1"
	lockTwo   = "SELECT key, value, version FROM items WHERE key IN ($1, $2) ORDER BY key FOR UPDATE"
)

type postgres struct{ connection *pgx.Conn }

// A connection runs one transaction at a time, so each worker has its own.
func connectionCount(j job) int { return j.Concurrency }

func connect(ctx context.Context, endpoint string) (store, error) {
	connection, err := pgx.Connect(ctx, endpoint)
	return postgres{connection}, err
}

func (p postgres) get(ctx context.Context, key string) error {
	return requireRow(p.connection.Exec(ctx, "SELECT value, version FROM items WHERE key = $1", key))
}

func (p postgres) scan(ctx context.Context, from string, limit int64) error {
	return requireRow(p.connection.Exec(ctx, "SELECT * FROM items WHERE key >= $1 ORDER BY key LIMIT $2", from, limit))
}

func requireRow(tag pgconn.CommandTag, err error) error {
	if err == nil && tag.RowsAffected() == 0 {
		return errMissing
	}
	return err
}

func (p postgres) list(ctx context.Context, prefix string) (map[string]entry, error) {
	return entriesOf(p.connection.Query(ctx, "SELECT key, value, version FROM items WHERE starts_with(key, $1)", prefix))
}

func entriesOf(rows pgx.Rows, err error) (map[string]entry, error) {
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	entries := map[string]entry{}
	for rows.Next() {
		var key string
		var value []byte
		var version int64
		if err := rows.Scan(&key, &value, &version); err != nil {
			return nil, err
		}
		entries[key] = entry{string(value), version}
	}
	return entries, rows.Err()
}

func (p postgres) put(ctx context.Context, key, value string) error {
	_, err := p.connection.Exec(ctx, insertOne+orOverwrite, key, []byte(value))
	return err
}

func (p postgres) putIf(ctx context.Context, key, value string, version int64) (int64, error) {
	var tag pgconn.CommandTag
	var err error
	if version == 0 {
		tag, err = p.connection.Exec(ctx, insertOne+" ON CONFLICT DO NOTHING", key, []byte(value))
	} else {
		tag, err = p.connection.Exec(ctx, updateOne+" AND version = $3", key, []byte(value), version)
	}
	if err == nil && tag.RowsAffected() == 0 {
		return 0, errChanged
	}
	return version + 1, err
}

func (p postgres) putAll(ctx context.Context, keys, values []string) error {
	bytes := make([][]byte, len(values))
	for index, value := range values {
		bytes[index] = []byte(value)
	}
	_, err := p.connection.Exec(ctx, insertAll+orOverwrite, keys, bytes)
	return err
}

// update locks and reads both rows in one round trip, and writes them and commits in a second one.
func (p postgres) update(ctx context.Context, keys [2]string, change func([2]string) ([2]string, error)) error {
	values, err := p.beginAndLock(ctx, keys)
	if err == nil {
		values, err = change(values)
	}
	if err == nil {
		err = p.writeAndCommit(ctx, keys, values)
	}
	if err != nil && !p.connection.IsClosed() {
		if _, failure := p.connection.Exec(context.Background(), "ROLLBACK"); failure != nil {
			return failure
		}
	}
	return err
}

func (p postgres) beginAndLock(ctx context.Context, keys [2]string) (values [2]string, err error) {
	batch := &pgx.Batch{}
	batch.Queue("BEGIN")
	batch.Queue(lockTwo, keys[0], keys[1])
	results := p.connection.SendBatch(ctx, batch)
	defer results.Close()
	if _, err := results.Exec(); err != nil {
		return values, err
	}
	entries, err := entriesOf(results.Query())
	if err == nil && len(entries) < len(keys) {
		err = errMissing
	}
	return [2]string{entries[keys[0]].value, entries[keys[1]].value}, err
}

func (p postgres) writeAndCommit(ctx context.Context, keys, values [2]string) error {
	batch := &pgx.Batch{}
	for index, key := range keys {
		batch.Queue(updateOne, key, []byte(values[index]))
	}
	batch.Queue("COMMIT")
	return p.connection.SendBatch(ctx, batch).Close()
}

func (p postgres) close() { p.connection.Close(context.Background()) }

func errorName(err error) string {
	var failure *pgconn.PgError
	if errors.As(err, &failure) {
		return failure.Message
	}
	return err.Error()
}
