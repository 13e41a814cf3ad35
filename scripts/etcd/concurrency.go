// Concurrency checks the recipes of etcd's Go client: concurrency CHECK ENDPOINT... Without arguments it lists the checks.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

const workers, rounds = 6, 10

var ctx = context.Background()

var checks = map[string]func(){
	"mutex":                     mutex,
	"mutex_of_a_dead_holder":    deadHolder,
	"election":                  election,
	"stm_serializable":          func() { stm(concurrency.Serializable) },
	"stm_serializable_snapshot": func() { stm(concurrency.SerializableSnapshot) },
	"stm_repeatable_reads":      func() { stm(concurrency.RepeatableReads) },
}

func expect(got, want any) {
	if got != want {
		log.Panicf("got %v, want %v", got, want)
	}
}

func must[T any](result T, err error) T {
	expect(err, nil)
	return result
}

// connect spreads the workers over the nodes.
func connect(worker int) *clientv3.Client {
	endpoints := os.Args[2:]
	return must(clientv3.NewFromURL(endpoints[worker%len(endpoints)]))
}

func together(round func(worker int, s *concurrency.Session)) {
	var group sync.WaitGroup
	group.Add(workers)
	for i := 0; i < workers; i++ {
		go func(worker int) {
			defer group.Done()
			session := must(concurrency.NewSession(connect(worker)))
			for n := 0; n < rounds; n++ {
				round(worker, session)
			}
			expect(session.Close(), nil)
		}(i)
	}
	group.Wait()
}

func get(c *clientv3.Client, key string) string { return string(must(c.Get(ctx, key)).Kvs[0].Value) }

func plus(number string, step int) string { return strconv.Itoa(must(strconv.Atoi(number)) + step) }

// mutex counts with a plain read and a plain write, which loses updates unless the lock excludes.
func mutex() {
	must(connect(0).Put(ctx, "count", "0"))
	together(func(_ int, s *concurrency.Session) {
		lock := concurrency.NewMutex(s, "mutex")
		expect(lock.Lock(ctx), nil)
		must(s.Client().Put(ctx, "count", plus(get(s.Client(), "count"), 1)))
		expect(lock.Unlock(ctx), nil)
	})
	expect(get(connect(0), "count"), strconv.Itoa(workers*rounds))
}

func deadHolder() {
	dying := must(concurrency.NewSession(connect(0), concurrency.WithTTL(3)))
	first := concurrency.NewMutex(dying, "orphan")
	expect(first.Lock(ctx), nil)
	dying.Orphan()
	second := concurrency.NewMutex(must(concurrency.NewSession(connect(1))), "orphan")
	expect(second.Lock(ctx), nil)
	expect(must(connect(2).Txn(ctx).If(first.IsOwner()).Commit()).Succeeded, false)
	expect(must(connect(2).Txn(ctx).If(second.IsOwner()).Commit()).Succeeded, true)
}

func election() {
	together(func(worker int, s *concurrency.Session) {
		office, name := concurrency.NewElection(s, "office"), strconv.Itoa(worker)
		expect(office.Campaign(ctx, name), nil)
		observing, stop := context.WithCancel(ctx)
		defer stop()
		news := office.Observe(observing)
		expect(string((<-news).Kvs[0].Value), name)
		expect(office.Proclaim(ctx, name+" again"), nil)
		expect(string((<-news).Kvs[0].Value), name+" again")
		expect(string(must(office.Leader(ctx)).Kvs[0].Value), name+" again")
		expect(office.Resign(ctx), nil)
	})
}

func stm(isolation concurrency.Isolation) {
	c := connect(0)
	must(c.Txn(ctx).Then(clientv3.OpPut("from", "0"), clientv3.OpPut("to", "0")).Commit())
	transfer := func(memory concurrency.STM) error {
		memory.Put("from", plus(memory.Get("from"), -1))
		memory.Put("to", plus(memory.Get("to"), 1))
		return nil
	}
	together(func(_ int, s *concurrency.Session) {
		must(concurrency.NewSTM(s.Client(), transfer, concurrency.WithIsolation(isolation)))
	})
	expect(get(c, "from"), strconv.Itoa(-workers*rounds))
	expect(get(c, "to"), strconv.Itoa(workers*rounds))
}

func main() {
	if len(os.Args) > 2 {
		checks[os.Args[1]]()
		return
	}
	for name := range checks {
		fmt.Println(name)
	}
}
