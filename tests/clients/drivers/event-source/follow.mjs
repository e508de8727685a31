// Follows a topic with an EventSource library through a proxy that breaks the connection twice: before the first
// record, and after some records. Records are written during each break. Prints what `onmessage` got, as JSON.
// Arguments: the library, the node's port, the topic.
import net from "node:net";

const [library, port, topic] = process.argv.slice(2);
const loaded = await import(library);
const Source = library === "event-source-polyfill" ? loaded.default.EventSourcePolyfill : loaded.EventSource;
const path = `/v3/clusters/-/topics/${topic}/records`;

const sockets = new Set();
let isOpen = Promise.resolve();
const proxy = net.createServer(async (client) => {
  client.on("error", () => {});
  await isOpen;
  const node = net.connect(Number(port), "127.0.0.1").on("error", () => {});
  sockets.add(client).add(node);
  client.pipe(node).pipe(client);
});
await new Promise((resolve) => proxy.listen(0, "127.0.0.1", resolve));

async function write(data) {
  const body = JSON.stringify({ value: { type: "STRING", data } });
  const options = { method: "POST", headers: { "Content-Type": "application/json" }, body };
  const response = await fetch(`http://127.0.0.1:${port}${path}`, options);
  if (!response.ok) throw new Error(await response.text());
}

async function writeDuringBreak(data) {
  isOpen = write(data);
  for (const socket of sockets) socket.destroy();
  sockets.clear();
  await isOpen;
}

const messages = [];
const source = new Source(`http://127.0.0.1:${proxy.address().port}${path}:stream`);
source.onmessage = (message) => messages.push(message.data && JSON.parse(message.data).value.data);
const next = (name) => new Promise((resolve) => source.addEventListener(name, resolve));
const until = async (data) => {
  while (!messages.includes(data)) await next("message");
};

await next("start");
await Promise.all([next("start"), writeDuringBreak("in the quiet topic")]);
await write("connected");
await until("connected");
await Promise.all([next("start"), writeDuringBreak("after a record")]);
await write("last");
await until("last");
console.log(JSON.stringify(messages));
process.exit(0);
