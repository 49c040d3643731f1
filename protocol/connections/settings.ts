// The numbers of the feature, with their defaults. An application changes them with `configure()`.

import type { Share } from '../core/base/traffic.ts'

export interface ShareSettings {
  /** Shares that have data waiting divide the line in this ratio. */
  readonly weight: number
  /** A share below this rate is served first. */
  readonly minKbps: number
  readonly maxKbps: number
}

const MINUTE_MS = 60_000
const HOUR_MS = 3_600_000

const SHARES: Readonly<Record<Share, ShareSettings>> = {
  bulk: { weight: 40, minKbps: 1_000, maxKbps: 100_000 },
  live: { weight: 40, minKbps: 1_000, maxKbps: 100_000 },
  consensus: { weight: 10, minKbps: 100, maxKbps: 10_000 },
  telemetry: { weight: 5, minKbps: 10, maxKbps: 1_000 },
  control: { weight: 5, minKbps: 10, maxKbps: 1_000 },
}

const POOL = {
  /** Links that each holder gets in a full pool. A light peer makes this many in each overlay. */
  linksMin: 3,
  /** Direct connections of all kinds, at a megabyte each. Above: the pool evicts one. */
  linksMax: 24,
  serverLinksMin: 8,
  serverLinksMax: 50,
  /** Links that are made at once. An offer takes ten milliseconds on the thread of the page. */
  connectingMax: 4,
  /** A little longer than one attempt of WebRTC. */
  connectTimeoutMs: 18_000,
  /** A link that neither side holds closes after this time. */
  idleMs: MINUTE_MS,
  /** A peer is suspected after this much silence, and has failed after `failMs`. */
  suspectMs: 5_000,
  failMs: 15_000,
  /** The wait before a failed peer is tried again. It doubles up to `retryMaxMs`. */
  retryMs: 15_000,
  retryMaxMs: 5 * MINUTE_MS,
  /** How long a peer is avoided that misbehaved or was of no use. */
  avoidMs: 10 * MINUTE_MS,
}

const TOPOLOGY = {
  /** The sizes at which a growing overlay changes its shape. */
  regularFrom: 10,
  largeFrom: 100,
  /** A shrinking overlay changes back at this fraction of those sizes. */
  shrinkAt: 0.8,
  shapeDelayMs: MINUTE_MS,
  /** Neighbours that a peer aims at: half near, half random. */
  degree: 6,
  serverDegree: 14,
  /** A peer with fewer neighbours is accepted up to `degreeMax`. Others only up to `degreeHigh`. */
  degreeLow: 4,
  degreeHigh: 8,
  degreeMax: 12,
  /** Light neighbours that a carrier accepts besides those. An audience can have more phones than carriers. */
  lightLinksMax: 8,
  /** Random neighbours that a peer always chooses itself, so that others cannot take all its seats. */
  chosenLinks: 2,
  /** Neighbours from one network. It rises if a group has fewer than four networks. */
  perNetworkMax: 2,
  /** In a star: links to supernodes, and near links that go to hubs. */
  superLinks: 2,
  hubLinks: 2,
  superDegreeMax: 20,
  /** The ids of peers that become supernodes before older ones. All peers of an overlay should have the same list. */
  supernodes: [] as readonly string[],
  /** The oldest members of a group are supernodes, and the next ones are hubs. */
  superFraction: 0.1,
  hubFraction: 0.2,
  /** A large overlay is a star if this fraction of a group is reachable and this old. */
  stableFraction: 0.05,
  stableAgeMs: 10 * MINUTE_MS,
  /** How often a peer fills empty seats, replaces a slow near link, and replaces an old random link. */
  discoverMs: 30_000,
  optimiseMs: MINUTE_MS,
  rotateMs: 5 * MINUTE_MS,
  rotateAgeMs: HOUR_MS,
  /** A near neighbour is replaced by a peer that scores this much more in two rounds. */
  betterBy: 0.2,
  /** The points of a score, and the round trip and age at which they end. */
  roundTripPoints: 50,
  agePoints: 30,
  keptPoints: 20,
  scoreRoundTripMs: 400,
  scoreAgeMs: HOUR_MS,
  /** A neighbour is replaced if it keeps less than this fraction of its promises for `dropperMs`. */
  keptMin: 0.5,
  dropperMs: 30_000,
  /** A neighbour is dropped after this many forged messages. */
  forgedMax: 3,
  /** Messages of one neighbour in one overlay. A busy topic needs half of this between honest peers. Above: dropped. */
  messagesPerSecond: 400,
  messagesBurst: 800,
}

const BANDWIDTH = {
  /** Limits for the messages and streams of features, and for the application's streams. */
  uploadKbps: Number.POSITIVE_INFINITY,
  peerUploadKbps: Number.POSITIVE_INFINITY,
  /** Limits for incoming streams. The senders are asked to keep them. */
  downloadKbps: Number.POSITIVE_INFINITY,
  peerDownloadKbps: Number.POSITIVE_INFINITY,
  /** Limits for messages that this client carries for others. Above: they are not sent. */
  carryKbps: 10_000,
  peerCarryKbps: 5_000,
  burstMs: 1_000,
  /** At this interval, `peerCarryKbps` shrinks if `carryKbps` is busy, and grows back if it is quiet. */
  adaptMs: 5_000,
  busyAbove: 0.8,
  busyFactor: 0.8,
  quietBelow: 0.5,
  quietFactor: 1.2,
  shares: SHARES,
  /** The delay that bulk streams may add to the line while they yield. */
  queueDelayMs: 25,
  /** A line is slow below this rate, and far above this round trip. */
  slowKbps: 1_000,
  farMs: 200,
  slowGatherMs: 100,
  farGatherMs: 20,
  compressFromBytes: 512,
  slowCompressFromBytes: 128,
}

export const CHOICES = {
  /** Light peers carry nothing for others. `auto`: phones, data savers and hidden tabs are light. */
  mode: ['auto', 'carrier', 'light'],
  /** Whether a carrier also passes on the records of two neighbours that have no other path. */
  relay: ['on', 'off'],
  /** When bulk streams slow down to keep the line free. `auto`: during calls and unreliable messages. */
  bulkYields: ['auto', 'always', 'never'],
} as const

type Choices = { [Name in keyof typeof CHOICES]: (typeof CHOICES)[Name][number] }

export type ConnectionSettings = Readonly<typeof POOL & typeof TOPOLOGY & typeof BANDWIDTH & Choices>

export const DEFAULTS: ConnectionSettings = {
  ...POOL,
  ...TOPOLOGY,
  ...BANDWIDTH,
  mode: 'auto',
  relay: 'on',
  bulkYields: 'auto',
}
