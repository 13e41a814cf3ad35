// Checks with Node's client etcd3: node client.js CHECK ENDPOINT... Without arguments it lists the checks.
// Each check gets one client for each node.
const assert = require("node:assert/strict");
const { randomBytes } = require("node:crypto");
const { once } = require("node:events");
const { Etcd3, EtcdLeaseInvalidError, EtcdLockFailedError } = require("etcd3");

const checks = {
  async keys(a, b) {
    await Promise.all(Array.from({ length: 500 }, (_, n) => a.put(`keys/${n}`).value(n)));
    assert.equal(await b.getAll().prefix("keys/").count(), 500);
    const last = await b.getAll().prefix("keys/").sort("Key", "Descend").limit(2).strings();
    assert.deepEqual(last, { "keys/99": "99", "keys/98": "98" });
    assert.equal((await b.delete().prefix("keys/")).deleted, "500");
  },

  // The value is larger than the windows of HTTP/2, in both directions.
  async large_value(a, b) {
    const value = randomBytes(1_000_000);
    await a.put("large").value(value);
    assert.ok(value.equals(await b.get("large").buffer()));
  },

  async transactions(...clients) {
    const add = async (memory) => memory.put("sum").value((await memory.get("sum").number()) + 1);
    await Promise.all([...clients, ...clients].map((client) => client.stm({ retries: 100 }).transact(add)));
    assert.equal(await clients[0].get("sum").number(), 2 * clients.length);
  },

  async watch(a, b) {
    await a.put("watched").value("old");
    await b.get("watched");
    const watcher = await b.watch().key("watched").withPreviousKV().create();
    const [[now, before]] = await Promise.all([once(watcher, "put"), a.put("watched").value("new")]);
    assert.deepEqual([`${before.value}`, `${now.value}`], ["old", "new"]);
    await Promise.all([once(watcher, "delete"), a.delete().key("watched")]);
    await watcher.cancel();
  },

  async lease(a, b) {
    const lease = a.lease(5);
    await lease.put("leased").value("here");
    await once(lease, "keepaliveSucceeded");
    assert.equal(await b.get("leased"), "here");
    const id = await lease.grant();
    await lease.revoke();
    assert.equal(await b.get("leased"), null);
    await assert.rejects(b.put("leased").lease(id).exec(), EtcdLeaseInvalidError);
  },

  async lock(a, b) {
    await a.lock("lock").do(() => assert.rejects(b.lock("lock").acquire(), EtcdLockFailedError));
    assert.equal(await b.lock("lock").do(() => "held"), "held");
  },

  async election(a, b, c) {
    const first = await a.election("office").campaign("a").wait();
    const elected = b.election("office").campaign("b").wait();
    assert.equal(await c.election("office").leader(), "a");
    await Promise.all([first.resign(), elected]);
    assert.equal(await c.election("office").leader(), "b");
  },
};

const [name, ...endpoints] = process.argv.slice(2);
if (name) {
  process.exitCode = 1; // Node also exits when a check waits for an event that can no longer come.
  checks[name](...endpoints.map((hosts) => new Etcd3({ hosts }))).then(() => process.exit(0));
} else {
  console.log(Object.keys(checks).join("\n"));
}
