// The billed amounts of each action. Tests count rows and stored bytes in real objects (test/mail/row-cost.edge.test.ts), and checks
// for vanished members with the function that plans them. Requests and messages are those of the protocol. The page names assumptions.

import { COPY_QUIET_MS } from '../../protocol/blacklist/limits.ts'
import { DRAIN_CHECK_MS } from '../../protocol/core/failover/limits.ts'
import { REGISTRIES } from '../../protocol/core/registries.ts'
import { REPORT_EVERY_MS } from '../../protocol/core/report-period.ts'
import { KEEP_ALIVE_MS } from '../../protocol/core/room/limits.ts'
import { ROOTS } from '../../protocol/dht/shard-name.ts'
import { DISCOVERY_NEAREST, DISCOVERY_RESIDENTS_MAX } from '../../protocol/mesh/discovery/limits.ts'
import {
  REPORT_SILENT_PERIODS,
  WATCH_EVERY_MS,
  WATCH_FOR_MS,
  WATCH_QUIET_MS,
} from '../../protocol/network/limits.ts'
import { METERS, type Meter, OBJECT_GB, SOCKET_MESSAGES_IN_REQUEST } from './prices.ts'

/** Rows written for a mail that arrives alone, or for several that arrive and are acknowledged together. */
export const LETTER_ROWS = { put: 1, delivered: 0, taken: 1 } as const
/** Setting an alarm writes a row. One alarm serves all mails that expire later. */
export const ALARM_ROWS = 1
/** Once for each mailbox: its network's registry stores that it exists. Its figures cost no row. */
export const KNOWN_ROWS = 1
/** Once for each mailbox: its tables, its owner and its permissions. */
export const OPENING_ROWS = 10
/** The time at which a mailbox counts as abandoned, and its alarm. */
export const EXPIRY_ROWS = 1 + ALARM_ROWS
/** One-time prekeys of a publication. Each is a row. */
export const PREKEYS = 64
export const PUBLISHING_ROWS = 1 + PREKEYS
/** The most bytes on disk for a mailbox with prekeys and without mail. */
export const MAILBOX_BYTES = 168_000
/** The most bytes that a small mail adds, with its row. */
export const LETTER_BYTES = 4_700

/** A DHT record is a row, and its owner's quota another. Keys provided together are a row each, and two more for each shard. */
export const DHT_ROWS = { put: 2, providedToShard: 2 } as const
/** Keys under one signature. */
export const PROVIDED_TOGETHER = 1_024

/** Assumed: how long an event keeps an object running, with the time for the disk. */
export const EVENT_MS = 5
/** Assumed: processor time of a request to the Worker. */
export const REQUEST_CPU_MS = 2

/** Assumed: messages of both sides until they have a direct connection: offer, answer, candidates and handshake. */
export const LINK_MESSAGES = 14
/** Assumed: rooms that a new mesh node visits to fill its routing table, in a network of 60,000. */
export const MESH_VISITS = 10

const HOUR_MS = 3_600_000

export type Usage = Readonly<Record<Meter, number>>

export function sumOf(parts: readonly (readonly [times: number, usage: Usage])[]): Usage {
  const total = (meter: Meter) => parts.reduce((sum, [times, usage]) => sum + times * usage[meter], 0)
  return Object.fromEntries(METERS.map((meter) => [meter, total(meter)])) as Usage
}

/** The events that an action causes. Missing ones are 0. */
export interface Happening {
  readonly workerRequests?: number
  /** Requests and calls that reach an object. */
  readonly objectRequests?: number
  /** Over sockets, to an object. */
  readonly messages?: number
  /** Messages that the platform answers without running an object. */
  readonly pings?: number
  readonly rowsWritten?: number
}

export function usageOf(happening: Happening): Usage {
  const { workerRequests = 0, objectRequests = 0, messages = 0, pings = 0, rowsWritten = 0 } = happening
  return {
    workerRequests,
    workerCpuMs: workerRequests * REQUEST_CPU_MS,
    objectRequests: objectRequests + (messages + pings) / SOCKET_MESSAGES_IN_REQUEST,
    objectGbSeconds: (((objectRequests + messages) * EVENT_MS) / 1_000) * OBJECT_GB,
    rowsWritten,
    storedGbMonths: 0,
  }
}

/** Mails acknowledged in one frame. */
export const TOOK_TOGETHER = 32

export const ROOMS = {
  /** The request for ICE servers, with the first direct connection of a visit. The pass comes with the first room. */
  connect: usageOf({ workerRequests: 1 }),
  enter: usageOf({ workerRequests: 1, objectRequests: 1 }),
  broadcast: usageOf({ messages: 1 }),
  /** Asks a registry whether a peer is on the blacklist. */
  verdict: usageOf({ objectRequests: 1 }),
  memberHour: usageOf({ pings: HOUR_MS / KEEP_ALIVE_MS }),
} as const

/** Members take turns to ask the room for a check for vanished members. */
export function roomHour(_members: number): Usage {
  return usageOf({})
}

/** The reports of members to their room, and of the room to its registry. A lone member reports less often. */
export function watchedRoomHour(members: number): Usage {
  const summaries = HOUR_MS / REPORT_EVERY_MS / (members === 1 ? REPORT_SILENT_PERIODS : 1)
  return usageOf({ messages: members * summaries, objectRequests: summaries })
}

/** Checks of an active peer against the blacklist. This is the most, because one request serves several peers. */
export const speakingHour = usageOf({ objectRequests: HOUR_MS / COPY_QUIET_MS })

/** `busy` registries have rooms. All watchers within one isolate share these requests. */
export function watcherHour(busy: number): Usage {
  const objectRequests = busy * (HOUR_MS / WATCH_EVERY_MS) + (REGISTRIES - busy) * (HOUR_MS / WATCH_QUIET_MS)
  return usageOf({ workerRequests: HOUR_MS / WATCH_FOR_MS, objectRequests })
}

/** A request reaches the inbox. The Worker then sends its message to the room. */
export const TUNNELS = {
  open: usageOf({ workerRequests: 1, objectRequests: 2 }),
  post: usageOf({ workerRequests: 1, objectRequests: 1, messages: 1 }),
  hour: sumOf([[HOUR_MS / KEEP_ALIVE_MS, usageOf({ workerRequests: 1, objectRequests: 1, pings: 1 })]]),
} as const

/** A client with several edges asks whether its edge is drained. This is the most, because an isolate shares the object's answer. */
export const drainChecksHour = sumOf([
  [HOUR_MS / DRAIN_CHECK_MS, usageOf({ workerRequests: 1, objectRequests: 1 })],
])

export const WATCHING = {
  report: usageOf({ messages: 1 }),
  summary: usageOf({ objectRequests: 1 }),
  /** Without the requests to mailboxes whose figures changed. `/metrics` costs the same for each network. */
  health: usageOf({ workerRequests: 1, objectRequests: REGISTRIES }),
  topology: usageOf({ workerRequests: 1, objectRequests: REGISTRIES }),
} as const

export const RELAY = {
  direct: usageOf({}),
  relayed: usageOf({ messages: 1 }),
  relayedBatched: usageOf({ messages: 1 / 16 }),
} as const

export const DHT = {
  get: usageOf({ workerRequests: 1, objectRequests: 1 }),
  getFromMemory: usageOf({ workerRequests: 1 }),
  put: usageOf({ workerRequests: 1, objectRequests: 1, rowsWritten: DHT_ROWS.put }),
  provide: usageOf({
    workerRequests: 1,
    objectRequests: ROOTS.length,
    rowsWritten: PROVIDED_TOGETHER + ROOTS.length * DHT_ROWS.providedToShard,
  }),
} as const

const put = { rowsWritten: LETTER_ROWS.put }
const taken = { rowsWritten: LETTER_ROWS.taken }

export const MAILBOXES = {
  open: usageOf({
    workerRequests: 2,
    objectRequests: 3,
    rowsWritten: OPENING_ROWS + EXPIRY_ROWS + KNOWN_ROWS + PUBLISHING_ROWS,
  }),
  connect: usageOf({ workerRequests: 1, objectRequests: 1 }),
  putByRequest: usageOf({ workerRequests: 1, objectRequests: 1, ...put }),
  takenAlone: usageOf({ messages: 1, ...taken }),
  takenTogether: usageOf({ messages: 1 / TOOK_TOGETHER, ...taken }),
  alarm: usageOf({ objectRequests: 1, rowsWritten: ALARM_ROWS }),
  /** Reports to the registry that the figures have changed: once after the mailbox wakes, and after each request for them. */
  news: usageOf({ objectRequests: 1 }),
  /** Requests of the registry for changed figures. */
  asked: usageOf({ objectRequests: 1 }),
} as const

/** Members of one mesh room, halfway between two splits. */
export const NEIGHBOURHOOD = DISCOVERY_RESIDENTS_MAX / 2
const LINKS = DISCOVERY_NEAREST + MESH_VISITS

export const MESH = {
  /** Joins the node's own room, visits the others, and makes connections. Each side counts half of a connection. */
  come: usageOf({
    workerRequests: 1 + MESH_VISITS,
    objectRequests: 1 + MESH_VISITS,
    messages: (LINKS * LINK_MESSAGES) / 2,
  }),
  hour: sumOf([
    [1, ROOMS.memberHour],
    [1 / NEIGHBOURHOOD, roomHour(NEIGHBOURHOOD)],
    [1 / NEIGHBOURHOOD, watchedRoomHour(NEIGHBOURHOOD)],
  ]),
} as const
