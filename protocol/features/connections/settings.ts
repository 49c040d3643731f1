// The settings that an application can change with `configure()`, and their defaults.
//
// Relaying is one case of forwarding: a peer carries the whole link between two others that have no
// other path to each other.

import { LINK_QUEUE_MESSAGES_MAX, LINK_TTL_MS, PATH_PING_MS } from '../../core/link/limits.ts'

/** The settings that have a fixed set of values. The first one is the default. */
export const CHOICES = {
  /**
   * A `full` peer forwards messages for others, and a `light` peer does not. `auto` selects `light`
   * on phones, in data saver mode and in hidden tabs, but lets a visible phone forward in a topic's
   * mesh that has too few stronger peers.
   */
  mode: ['auto', 'full', 'light'],
  /**
   * Whether a full peer also relays traffic between two neighbours that have no other path to each
   * other.
   */
  relay: ['on', 'off'],
  /**
   * Whether room members without a direct path reach each other through a third member while the
   * edge is unreachable.
   */
  roomRelays: ['off', 'on'],
  /**
   * How a room member is chosen as a relay: by a score that weighs its latency, bandwidth,
   * distance, load and reliability, by its load alone, from a region without another of our relays,
   * or at random.
   */
  relayStrategy: ['score', 'least-loaded', 'diverse', 'random'],
  /**
   * When bulk streams slow down to keep latency low. `auto` means during calls and while unreliable
   * messages are being sent.
   */
  bulkYields: ['auto', 'always', 'never'],
  /**
   * Whether overlays group their peers by measured round trips, and choose hubs per cluster. All
   * peers should use the same cluster settings.
   */
  clusters: ['off', 'on'],
  /**
   * Whether unreliable messages of up to 300 bytes are sent three times on a direct path. A slow
   * upload turns it off.
   */
  errorCorrection: ['off', 'on'],
} as const

/** Rate limits, in total and per peer. `Infinity` means unlimited. */
export const RATES = {
  /**
   * The upload limits apply to streams and reliable messages, and to all messages between the
   * subscribers of a topic.
   */
  uploadKbps: Number.POSITIVE_INFINITY,
  peerUploadKbps: Number.POSITIVE_INFINITY,
  /**
   * The download limits apply to the files, streams and reliable channel messages that peers send
   * over their links. They hold whatever the senders' settings are.
   */
  downloadKbps: Number.POSITIVE_INFINITY,
  peerDownloadKbps: Number.POSITIVE_INFINITY,
  /**
   * The limit for the messages that this client forwards for others. One peer gets at most half of
   * it. Messages over the limit are dropped.
   */
  forwardKbps: 10_000,
  /**
   * How many reliable channel messages of `normal` priority each peer is sent per second. Every
   * priority has its own token bucket, whose rate is `priorityRatio` times that of the next lower
   * one. Messages over the limit wait.
   */
  sendsPerSecond: Number.POSITIVE_INFINITY,
}

/** The settings that must be finite numbers. */
export const NUMBERS = {
  // ---- the connection pool ----------------------------------------------------------------------

  /**
   * Number of links that each feature is guaranteed even in a full pool. It is also the number of
   * links that a light browser opens in each overlay, and the fewest that a server keeps there. On
   * a server, the default is 8.
   */
  linksMin: 3,
  /**
   * The size of the connection pool. Each direct connection takes about a megabyte of memory. Links
   * to the members of your rooms count, but have a limit of their own, and are not closed for this.
   * On a server, the default is 50.
   */
  linksMax: 24,
  /** Timeout for opening a link. The default is a little longer than one WebRTC attempt. */
  connectTimeoutMs: 18_000,
  /**
   * A link that a feature has opened, and that neither side needs any more, is closed after this
   * time at the latest. This does not apply to the members of your rooms.
   */
  idleMs: 60_000,

  // ---- detecting dead links ---------------------------------------------------------------------

  /**
   * A direct link that is in use or held is pinged after this much silence. A longer interval saves
   * battery, but a dead peer is noticed later. Idle links are pinged at most every 25 seconds.
   * Default: 2,000. Range: 500 to 30,000. `suspectMs` must be at least 1,500 more.
   */
  pingIntervalMs: PATH_PING_MS,
  /**
   * A link is suspected of having failed after `suspectMs` of silence from the peer, and counts as
   * failed after `failMs`.
   */
  suspectMs: 5_000,
  failMs: 15_000,

  // ---- queues -----------------------------------------------------------------------------------

  /**
   * The burst size, expressed as a duration. After an idle period, a sender may send at once as
   * much data as its rate allows in this time.
   */
  burstMs: 1_000,
  /**
   * Once this many messages are waiting for one peer, further messages of the application fail with
   * `queue-full`. Default: 10,000. Range: 100 to 10,000.
   */
  queueMessagesMax: LINK_QUEUE_MESSAGES_MAX,
  /**
   * How long a room-wide message waits on the link to a slow member. It then gets `missed`, unless
   * the edge's log or the sender still has the message. Default: 300,000. Range: 1,000 to 300,000.
   */
  messageTtlMs: LINK_TTL_MS,
  /**
   * When messages queue up, each priority is served this many times as often as the next lower one.
   * With 1, all get equal turns. Range: 1 to 4.
   */
  priorityRatio: 2,

  // ---- overlays ---------------------------------------------------------------------------------

  /**
   * The target number of neighbours in an overlay. Half of them are chosen for low latency, and the
   * other half at random.
   */
  degree: 6,
  /**
   * A peer accepts up to `degreeHigh` neighbours. Beyond that, it accepts only a few peers that
   * have fewer than `degreeLow` neighbours.
   */
  degreeLow: 4,
  degreeHigh: 8,
  /**
   * In a star-shaped overlay, how many links a peer opens to supernodes, and how many of its
   * low-latency links go to hubs.
   */
  superLinks: 2,
  hubLinks: 2,

  // ---- latency clusters -------------------------------------------------------------------------

  /** The longest estimated round trip between two members of a latency cluster. */
  clusterDiameterMs: 50,
  /** The range for the number of hubs in each cluster. */
  hubsMin: 2,
  hubsMax: 12,
  /**
   * A cluster gains a hub while the mean load of its hubs is above `hubPromotePercent`, and loses
   * one while it is below `hubReleasePercent`.
   */
  hubPromotePercent: 80,
  hubReleasePercent: 50,
}

/** The ranges within which docs/guarantees.md holds. */
export const SETTING_RANGES = {
  pingIntervalMs: [500, 30_000],
  // Stream data and internal messages count too, so a tiny queue would refuse sends on a healthy
  // link. The bounds on memory are derived from the default, so it cannot be raised.
  queueMessagesMax: [100, LINK_QUEUE_MESSAGES_MAX],
  // The lifetime of unused links is derived from the default, so it cannot be raised.
  messageTtlMs: [1_000, LINK_TTL_MS],
  priorityRatio: [1, 4],
} as const

type Choices = { [Name in keyof typeof CHOICES]: (typeof CHOICES)[Name][number] }

/**
 * The settings of `configure()`. Each one is listed with its default, or with its choices, of which
 * the first is the default.
 */
export interface ConnectionSettings extends Readonly<typeof RATES & typeof NUMBERS & Choices> {
  /**
   * The ids of peers that are preferred as supernodes. All peers in an overlay should use the same
   * list.
   */
  readonly supernodes: readonly string[]
}

const DEFAULT_CHOICES = Object.fromEntries(
  Object.entries(CHOICES).map(([name, [first]]) => [name, first]),
) as Choices

export const DEFAULTS: ConnectionSettings = {
  ...RATES,
  ...NUMBERS,
  ...DEFAULT_CHOICES,
  supernodes: [],
}

export const SERVER_DEFAULTS: ConnectionSettings = { ...DEFAULTS, linksMin: 8, linksMax: 50 }
