// The calls of transactional producers.
package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

type producer struct {
	options []kgo.Opt
	client  *kgo.Client
	session *kgo.GroupTransactSession // if it is also the member of a group
}

// memberClient makes one client of the member and the newest producer: franz-go commits offsets in a transaction only so.
func (d *driver) memberClient(options ...kgo.Opt) (*kgo.Client, error) {
	p := d.newest
	if p == nil {
		return d.client(options...)
	}
	p.client.Close()
	session, err := kgo.NewGroupTransactSession(d.with(append(options, p.options...))...)
	if err != nil {
		return nil, err
	}
	p.session, p.client = session, session.Client()
	return p.client, nil
}

func (d *driver) initTransactions(ctx context.Context, c call) error {
	options := []kgo.Opt{
		kgo.TransactionalID(c.TransactionalID), kgo.TransactionTimeout(time.Duration(c.TimeoutMs) * time.Millisecond),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
	}
	client, err := d.client(options...)
	if err != nil {
		return err
	}
	d.newest = &producer{options: options, client: client}
	d.producers[c.Producer] = d.newest
	_, _, err = client.ProducerID(ctx)
	return err
}

func (p *producer) end(ctx context.Context, commit bool) error {
	if p.session == nil {
		return p.client.EndTransaction(ctx, kgo.TransactionEndTry(commit))
	}
	committed, err := p.session.End(ctx, kgo.TransactionEndTry(commit))
	if err == nil && committed != commit {
		return errors.New("the session aborted the transaction")
	}
	return err
}

func (d *driver) transact(ctx context.Context, c call) error {
	p := d.producers[c.Producer]
	switch c.Call {
	case "init_transactions":
		return d.initTransactions(ctx, c)
	case "begin":
		return p.client.BeginTransaction()
	case "write":
		sent := make([]*kgo.Record, len(c.Records))
		for i, one := range c.Records {
			sent[i] = &kgo.Record{Topic: c.Topic, Partition: one.Partition, Value: one.Value}
		}
		return p.client.ProduceSync(ctx, sent...).FirstErr()
	case "send_offsets":
		return nil // the session sends them when it commits
	case "end":
		return p.end(ctx, c.Commit)
	}
	return fmt.Errorf("no call %s", c.Call)
}
