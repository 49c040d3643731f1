// Writes docs/cost.md from prices and counters, so that no figure in it is typed by hand.

import { DASHBOARD_ASKS_MS } from '../../dashboard/network/limits.ts'
import { COPY_FRESH_MS, COPY_QUIET_MS } from '../../protocol/blacklist/limits.ts'
import { REGISTRIES } from '../../protocol/core/registries.ts'
import { REPORT_EVERY_MS } from '../../protocol/core/report-period.ts'
import { KEEP_ALIVE_MS } from '../../protocol/core/room/limits.ts'
import { REGISTRY_ASKS_MAX } from '../../protocol/mail/mailbox/limits.ts'
import { WATCH_EVERY_MS, WATCH_QUIET_MS } from '../../protocol/network/limits.ts'
import { agreements } from './agreement.ts'
import { dollarsBeyond, marginalDollars, monthlyDollars, overFree } from './bill.ts'
import { COMPAT, TRACKER_SPREAD } from './compat.ts'
import { DOCUMENT_BYTES, DOCUMENTS, ENTRIES_PER_HOUR, KEYSTROKES_PER_SECOND } from './documents.ts'
import { APPLICATIONS, type Application, monthOf } from './examples.ts'
import { count, dollars, table } from './format.ts'
import { AS_OF, METERS, type Meter, PLAN_DOLLARS, PRICES, SOCKET_MESSAGES_IN_REQUEST } from './prices.ts'
import { privateRoutes } from './private.ts'
import { topics } from './topics.ts'
import {
  DHT,
  DHT_ROWS,
  drainChecksHour,
  EVENT_MS,
  EXPIRY_ROWS,
  KNOWN_ROWS,
  LETTER_BYTES,
  LETTER_ROWS,
  LINK_MESSAGES,
  MAILBOX_BYTES,
  MAILBOXES,
  MESH,
  MESH_VISITS,
  NEIGHBOURHOOD,
  OPENING_ROWS,
  PROVIDED_TOGETHER,
  PUBLISHING_ROWS,
  RELAY,
  REQUEST_CPU_MS,
  ROOMS,
  roomHour,
  speakingHour,
  sumOf,
  TOOK_TOGETHER,
  TUNNELS,
  type Usage,
  WATCHING,
  watchedRoomHour,
  watcherHour,
} from './usage.ts'

const NAMES: Readonly<Record<Meter, string>> = {
  workerRequests: 'Worker requests',
  workerCpuMs: 'Worker CPU, ms',
  objectRequests: 'object requests',
  objectGbSeconds: 'object GB-seconds',
  rowsWritten: 'rows written',
  storedGbMonths: 'GB stored',
}

/** The cost of a million, without the amounts that the plan includes. */
function perMillion(rows: readonly (readonly [string, Usage])[]): string {
  const meters: readonly Meter[] = ['workerRequests', 'objectRequests', 'objectGbSeconds', 'rowsWritten']
  const head = ['a million of', ...meters.map((meter) => NAMES[meter]), 'cost']
  return table(
    head,
    rows.map(([name, one]) => {
      const million = sumOf([[1e6, one]])
      return [name, ...meters.map((meter) => count(million[meter])), dollars(marginalDollars(million))]
    }),
  )
}

const plus = (...parts: readonly Usage[]) => sumOf(parts.map((usage) => [1, usage]))

const prices = () =>
  table(
    ['meter', 'in the plan, a month', 'then, a million'],
    METERS.filter((meter) => meter !== 'storedGbMonths').map((meter) => [
      NAMES[meter],
      count(PRICES[meter].included),
      dollars(PRICES[meter].perMillion),
    ]),
  )

function example(app: Application): string {
  const month = monthOf(app)
  const over = overFree(month)
  const perUser = `${app.visits} visits, ${app.hours} hours in a room of ${app.roomOf}, ${app.messages} messages (${app.relayedShare * 100} % of them relayed) and ${app.letters} mails`
  const free =
    over.length === 0
      ? 'It fits the Free plan.'
      : `Too much for the Free plan: ${over.map((meter) => NAMES[meter]).join(', ')}.`
  const rows = METERS.map((meter) => [
    NAMES[meter],
    count(month[meter]),
    count(PRICES[meter].included),
    dollars(dollarsBeyond(month, meter)),
  ])
  return `### ${app.name}

Each of ${count(app.users)} users, each day: ${perUser}.

${table(['a month', 'used', 'in the plan', 'beyond it'], rows)}

**${dollars(monthlyDollars(month))} a month**, with the plan’s ${dollars(PLAN_DOLLARS)}. ${free}`
}

function mailboxes(): string {
  const { storedGbMonths } = PRICES
  return `## Mailboxes

${perMillion([
  ['mails sent over HTTP', MAILBOXES.putByRequest],
  ['mails delivered to the owner', RELAY.direct],
  ['mails acknowledged, each in a frame', MAILBOXES.takenAlone],
  [`mails acknowledged ${TOOK_TOGETHER} in a frame`, MAILBOXES.takenTogether],
  ['**mails over HTTP, each acknowledged alone**', plus(MAILBOXES.putByRequest, MAILBOXES.takenAlone)],
  ['owners’ sockets opened', MAILBOXES.connect],
  ['alarms', MAILBOXES.alarm],
  ['reports that a mailbox’s figures have changed', MAILBOXES.news],
  ['requests for these figures', MAILBOXES.asked],
  [
    `mailboxes opened: ${OPENING_ROWS + EXPIRY_ROWS + KNOWN_ROWS} rows, and ${PUBLISHING_ROWS} for prekeys`,
    MAILBOXES.open,
  ],
])}



These figures leave out devices. The SDK asks for the recipient’s device list before a mail, which is one more request to the Worker and to an
object. Each further device has its own mailbox and gets its own copy. A device that connects writes to the list at most once an hour.
At each start it also sets its access rules, with one more request and one row.
They also leave out the search for abandoned mailboxes: one row a week for the owner’s visit, and one after an alarm that leaves a mailbox empty.

Setting an alarm costs a row. One alarm serves all mails that expire later. So a mailbox whose mails are kept for a week sets one alarm a week. If each mail
expires earlier than all before it, each sets an alarm, and costs ${LETTER_ROWS.put + LETTER_ROWS.taken + 1} rows instead of ${LETTER_ROWS.put + LETTER_ROWS.taken}.

The figures of \`GET /network/queue/stats\` cost no rows. A mailbox that wakes reports once that its figures have changed. So a mail that arrives alone costs two object
requests more. A request for the figures costs ${REGISTRIES} object requests, and one for each mailbox with changes, up to ${count(REGISTRIES * REGISTRY_ASKS_MAX)}.

A mailbox with its prekeys takes up to ${count(MAILBOX_BYTES / 1e3)} KB, and a small mail up to ${count(LETTER_BYTES / 1e3)} KB. A million mailboxes cost
${dollars((MAILBOX_BYTES / 1e9) * 1e6 * (storedGbMonths.perMillion / 1e6))} a month, and a million mails that wait for a month ${dollars((LETTER_BYTES / 1e9) * 1e6 * (storedGbMonths.perMillion / 1e6))}.
`
}

function dht(): string {
  return `## The DHT

${perMillion([
  ['records read', DHT.get],
  ['records read from the memory of the Worker or the cache of the data centre', DHT.getFromMemory],
  ['records written', DHT.put],
  [`announcements of ${count(PROVIDED_TOGETHER)} provided keys`, DHT.provide],
  ['browsers that join the mesh', MESH.come],
  ['hours of a browser in the mesh', MESH.hour],
])}

Browsers that use the DHT meet in rooms of their own, here with ${count(NEIGHBOURHOOD)} members. The hours include a browser's share of pings, checks and reports. A browser that joins the mesh
is assumed to visit ${count(MESH_VISITS)} other rooms, and to exchange ${count(LINK_MESSAGES)} messages for each new connection. Requests between browsers cost nothing.

A record costs ${DHT_ROWS.put} rows: one for itself, and one for its owner’s quota in the shard. Publishing the same record again costs none while more than a quarter of its time is left.
Each further region costs the same requests and rows again. Not included: the deletion of expired records, its alarms, and the few rows that a shard has for itself.
`
}

function tunnels(): string {
  return `## Sockets over HTTP

${perMillion([
  ['sockets opened', TUNNELS.open],
  ['requests with messages of a client', TUNNELS.post],
  ['hours of an idle socket: pings', TUNNELS.hour],
])}

Only clients behind a proxy that blocks WebSockets cost this. Messages to the client need no request. Their processor time is not included.
`
}

function documents(): string {
  return `## Shared documents

An hour of typing costs **${dollars(marginalDollars(DOCUMENTS.typingWatched))}** while another person watches, and ${dollars(marginalDollars(DOCUMENTS.typingAlone))} alone.

${perMillion([
  ['documents opened', DOCUMENTS.open],
  ['hours of typing alone', DOCUMENTS.typingAlone],
  ['hours of typing while another person watches', DOCUMENTS.typingWatched],
])}

This assumes ${KEYSTROKES_PER_SECOND} keystrokes a second without a pause, each with a cursor. They make ${ENTRIES_PER_HOUR} entries, and each is written and later deleted.
These counts come from the protocol's limits, not from a running edge. A million documents of ${count(DOCUMENT_BYTES / 1e3)} KB cost
${dollars((DOCUMENT_BYTES / 1e9) * PRICES.storedGbMonths.perMillion)} a month. Until its next checkpoint, each entry adds 3.4 KB, and a checkpoint is due after 500.
`
}

function watching(): string {
  return `## Watching

${perMillion([
  ['reports of a client', WATCHING.report],
  ['reports of a room or a DHT shard to its registry', WATCHING.summary],
  ['hours of a room of 1: its reports', watchedRoomHour(1)],
  ['hours of a room of 2', watchedRoomHour(2)],
  ['hours of a room of 8', watchedRoomHour(8)],
  ['hours of a room of 100', watchedRoomHour(100)],
  ['requests for a network’s health or metrics', WATCHING.health],
  ['requests for its topology', WATCHING.topology],
  ['hours of watching a network with one room', watcherHour(1)],
  ['hours of watching a network with rooms at every registry', watcherHour(REGISTRIES)],
])}

A watcher asks each registry with rooms every ${count(WATCH_EVERY_MS / 1_000)} s, and the others every ${count(WATCH_QUIET_MS / 1_000)} s. Watchers of one network share these requests within an isolate. The dashboard also asks for
health, topology and queues, ${count(3 * (3_600_000 / DASHBOARD_ASKS_MS))} times an hour.

Clients report to their room every ${count(REPORT_EVERY_MS / 1_000)} s, and rooms to their registry. This writes no rows, except one for each registry every ten minutes, for the history. Reports
wake no object in rooms of two or more, because the members' checks keep it awake. A lone member reports less often. \`REPORT_EVERY_MS\` sets the interval. Half of it
doubles the cost. With 0 there are no reports.

The tables leave out these costs of [operations](operations.md):

- **Figures**: each isolate makes one object request a minute, and each registry up to twelve. They write at most twelve rows a minute in all, or $0.52 a month.
- **\`CONNECTIONS_MAX\`**: a room makes an object request each minute. Each change of its members by a tenth costs a request and a row.
- **Backups**: an object makes one request and writes two rows when it first stores something. A backup costs a Worker request and an object request for each
  object and each 4 MB. A restore writes each row again.
- **Pushes** write a row each.
`
}

function otherClients(): string {
  return `## Other clients

${perMillion([
  ['sockets opened', COMPAT.connect],
  ['PeerJS sockets with a random id, which is reserved against a crash', COMPAT.peerjsRandomId],
  ['PeerJS signals', COMPAT.peerjsSignal],
  ['messages of y-webrtc or PartyKit', COMPAT.message],
  ['hours of an idle PeerJS socket', COMPAT.peerjsHour],
  ['hours of an idle y-webrtc socket', COMPAT.yWebrtcHour],
  ['hours of a tracker client in one swarm', COMPAT.trackerHour],
  [
    `the same with \`TRACKER_SHARDS\` at ${TRACKER_SPREAD}, and one offer in each announce`,
    COMPAT.spreadTrackerHour,
  ],
])}

Idle PeerJS and y-webrtc sockets cost no object time. Their pings are counted as messages. A tracker client wakes its object with each announce, three times as often
in its first five minutes. Each active client also costs the checks of the blacklist that the section on rooms lists.
`
}

export function costPage(): string {
  const { storedGbMonths } = PRICES
  return `# The cost of a deployment

The prices are in US dollars, for Cloudflare’s Workers Paid plan (${dollars(PLAN_DOLLARS)} a month), at its prices of ${AS_OF}. \`npm run cost\` writes this page from
[prices](../scripts/cost/prices.ts) and [counters](../scripts/cost/usage.ts). Tests compare the counters with the running edge.

In short: messages over direct connections cost nothing, and relayed messages very little. **Written rows** cost the most. A mail costs ${LETTER_ROWS.put + LETTER_ROWS.taken} rows.

${prices()}

Storage: the plan includes ${storedGbMonths.included} GB. Each further GB costs ${dollars(storedGbMonths.perMillion / 1e6)} a month. Outgoing traffic and messages from the edge are free. Cloudflare bills
${SOCKET_MESSAGES_IN_REQUEST} messages that arrive over a socket as one request.

Four figures are assumptions. An event keeps an object running for ${EVENT_MS} ms. A request takes ${REQUEST_CPU_MS} ms of the Worker's processor time. The section on the DHT names the other
two. Pings, one every ${KEEP_ALIVE_MS / 1_000} s, are counted as messages. The platform answers them by itself, and does not say whether it bills them. Rows read and log lines are left
out, because they cost next to nothing.

## Rooms

${perMillion([
  ['visits: ICE servers for direct connections', ROOMS.connect],
  ['joins', ROOMS.enter],
  ['broadcasts, to any number of members', ROOMS.broadcast],
  ['hours of a member in a room: pings', ROOMS.memberHour],
  ['hours of a room of 2: checks for vanished members', roomHour(2)],
  ['hours of a room of 8 or more', roomHour(8)],
  ['hours of an active peer: checks of the blacklist', speakingHour],
  ['hours of a client with several edges: checks for a drain', drainChecksHour],
])}

The edge checks an active peer against the blacklist every ${count(COPY_QUIET_MS / 1_000)} s. Objects of one isolate share the answers of the last ${count(COPY_FRESH_MS / 1_000)} s. It does not check a peer that only sends pings and
reports.

${watching()}
## Messages between two peers

${perMillion([
  ['over a direct path', RELAY.direct],
  ['through the relay', RELAY.relayed],
  ['through the relay, 16 to a frame', RELAY.relayedBatched],
])}

A link in use [compares its paths](guides/connections.md#which-path-a-link-takes) with two relayed messages from each side every 30 s, or every 2 s while it prefers the relay.
Without TURN, a visit may add up to three Worker requests that report direct attempts. Each isolate passes them to one object, with one request a minute.

${tunnels()}
${mailboxes()}
${dht()}
${topics()}
${privateRoutes()}
${agreements()}
${documents()}
${otherClients()}
## Examples

Each mail is sent over HTTP, arrives alone, is acknowledged alone, and waits for a day. Each mailbox sets one alarm a day. Its owner’s socket is open while the owner is
in a room. Months have 30 days.

${APPLICATIONS.map(example).join('\n\n')}
`
}
