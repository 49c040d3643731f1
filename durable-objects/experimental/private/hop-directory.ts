// The Durable Object that lists the hops of one network, for private messaging. Hops call
// `register`, and all peers call `list`.
//
// To spare them from repeating those requests, each peer also has a socket here. In every *round*
// of six ticks we send all of them the same *notice*, which says whether there is anything new to
// read. A hop stays listed for as long as its socket pings.
//
// *Hops* are the peers that forward private messages, each in one of three layers. A hop's
// *records* are its signed encryption keys. Time is counted in *ticks*, whose length is a setting.

import { eq } from 'drizzle-orm'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { fixedLimits } from '../../../protocol/core/edge/settings/fixed-limits.ts'
import { readSettings } from '../../../protocol/core/edge/settings/setting-types.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import {
  chooseLayer,
  HOP_ASN_HEADER,
  type HopIdentity,
  type HopList,
  type HopRegistration,
  type Layer,
  type ListedHop,
} from '../../../protocol/experimental/private/directory.ts'
import { encodeNotice } from '../../../protocol/experimental/private/frames.ts'
import {
  HOP_LIFETIME_TICKS,
  POLL_TICKS,
  TICK_PUTS_MAX,
} from '../../../protocol/experimental/private/limits.ts'
import {
  PRIVATE_KEY_TICKS,
  PRIVATE_SETTINGS,
  type PrivateSettings,
} from '../../../protocol/experimental/private/settings.ts'
import { Alarm } from '../../core/alarm.ts'
import { LeasedSockets } from '../../core/sockets/leased-sockets.ts'
import { type AcceptResult, SocketObject } from '../../core/sockets/socket-object.ts'
import type { SocketSettings } from '../../core/sockets/sockets.ts'
import type { Upgrade } from '../../core/sockets/upgrade.ts'
import { Tables } from '../../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { hops, rounds } from './schema.ts'

type Row = typeof hops.$inferSelect
type Round = typeof rounds.$inferSelect

interface DirectoryEnv extends PrivateSettings, SocketSettings, ServiceEnv {}

interface SocketState {
  /** The autonomous system from which a hop has connected. A mere user's socket has none. */
  readonly hopAsn?: number
}

/** The table `rounds` has a single row, and this is its key. */
const ROUND_KEY = 1
const NO_ROUND: Round = { key: ROUND_KEY, atMs: 0, frozenAtMs: 0, hops: [], seenAtMs: {} }

export class HopDirectory extends SocketObject<DirectoryEnv> {
  protected readonly className = 'HopDirectory'
  protected readonly sockets: LeasedSockets<SocketState>
  readonly #settings
  readonly #roundMs: number
  /** A hop is removed after this long without a sign of life. */
  readonly #entryLifetimeMs: number
  readonly #alarm: Alarm
  readonly #tables: Tables
  readonly #rows: Map<string, Row>
  #round: Round

  constructor(ctx: DurableObjectState, env: DirectoryEnv) {
    super(ctx, env)
    this.#settings = {
      ...readSettings(PRIVATE_SETTINGS, env),
      // How long a hop's key is valid. This is a constant, which only tests can shorten.
      ...fixedLimits({ PRIVATE_KEY_TICKS }, env),
    }
    this.#roundMs = POLL_TICKS * this.#settings.PRIVATE_TICK_MS
    this.#entryLifetimeMs = HOP_LIFETIME_TICKS * this.#settings.PRIVATE_TICK_MS
    this.#alarm = new Alarm(ctx, { mayBePending: ctx.getWebSockets().length > 0 })
    this.#tables = new Tables(ctx.storage, migrations)
    this.sockets = new LeasedSockets(ctx, env, {
      binding: 'HOP_DIRECTORIES',
      version: 1,
      silenceMs: this.#entryLifetimeMs,
    })

    const db = this.#tables.read()
    const rows = db?.select().from(hops).all() ?? []
    this.#rows = new Map(rows.map((row) => [row.id, row]))
    this.#round = db?.select().from(rounds).get() ?? NO_ROUND
  }

  /** Answers GET /health. */
  probe(): void {}

  // ---- reading the list -------------------------------------------------------------------------

  /** Returns the list of hops, without the records and deliveries from before `sinceMs`. */
  list(sinceMs: number): HopList {
    this.#beginRoundIfDue()

    const newDeliveries = [...this.#rows.values()]
      .flatMap((row) => this.#recentDeliveries(row))
      .filter(({ atMs }) => atMs >= sinceMs)

    return {
      atMs: Date.now(),
      frozenAtMs: this.#round.frozenAtMs,
      tickMs: this.#settings.PRIVATE_TICK_MS,
      keyTicks: this.#settings.PRIVATE_KEY_TICKS,
      hops: this.#round.hops.map((hop) =>
        hop.recordsAtMs >= sinceMs ? hop : { ...hop, records: [] },
      ),
      stored: newDeliveries.map(({ id }) => id),
    }
  }

  /**
   * Everyone gets the same list during one round. If it could change within a round, a hop could
   * identify users by serving each of them a different key.
   */
  #beginRoundIfDue(): void {
    const nowMs = Date.now()
    if (this.#roundNumberAt(nowMs) === this.#roundNumberAt(this.#round.atMs)) {
      return
    }

    this.#removeExpired()

    const rows = [...this.#rows.values()]
    const listed = rows.map(({ hop }) => hop)
    const hasChanged = describeList(listed) !== describeList(this.#round.hops)
    const round: Round = {
      ...this.#round,
      ...(hasChanged && { hops: listed, frozenAtMs: nowMs }),
      atMs: nowMs,
      seenAtMs: Object.fromEntries(rows.map((row) => [row.id, this.#findSeenAtMs(row)])),
    }

    // The round is saved because the object may be evicted during it. A network without hops causes
    // no writes.
    if (hasChanged || rows.length > 0) {
      this.#tables
        .write()
        .insert(rounds)
        .values(round)
        .onConflictDoUpdate({ target: rounds.key, set: round })
        .run()
    }

    this.#round = round
  }

  #roundNumberAt(atMs: number): number {
    return Math.floor(atMs / this.#roundMs)
  }

  // ---- notices ----------------------------------------------------------------------------------

  protected accept(upgrade: Upgrade): AcceptResult {
    const notice = this.#createNotice()

    const refusal = this.sockets.admit(upgrade.caller)
    if (refusal !== undefined) {
      return refusal
    }

    const asn = upgrade.headers.get(HOP_ASN_HEADER)
    const peer = fromBase64url(upgrade.caller.peer ?? '')
    if (asn === null || peer === undefined) {
      this.sockets.add(upgrade, {})
    } else {
      this.sockets.add(upgrade, { hopAsn: Number(asn) }, { hop: peerIdText(peer) })
    }

    this.sockets.send(upgrade.socket, notice)
    this.#scheduleNotices()
    return undefined
  }

  /** Peers send only pings, which the platform answers. */
  protected onMessage(socket: WebSocket): void {
    this.sockets.close(socket, 'bad-request')
  }

  protected override onAlarm(): void {
    this.#alarm.onFired()

    const notice = this.#createNotice()
    this.sockets.sweep()

    for (const [socket, { hopAsn }] of this.sockets.all) {
      this.sockets.send(socket, notice)

      // This closes the socket of a hop that has been banned, which then drops off the list.
      if (hopAsn !== undefined) {
        this.sockets.bans.noteActive(socket)
      }
    }

    this.#scheduleNotices()
  }

  #createNotice(): Uint8Array {
    this.#beginRoundIfDue()

    const deliveries = [...this.#rows.values()].flatMap((row) => this.#recentDeliveries(row))
    const storedAtMs = Math.max(0, ...deliveries.map(({ atMs }) => atMs))
    return encodeNotice({ frozenAtMs: this.#round.frozenAtMs, storedAtMs })
  }

  /** Without hops there is nothing to announce, so users alone cannot keep the alarm going. */
  #scheduleNotices(): void {
    const hasHops = this.#rows.size > 0 || this.#round.hops.length > 0
    if (hasHops && this.sockets.findAny() !== undefined) {
      this.#alarm.noLaterThan((this.#roundNumberAt(Date.now()) + 1) * this.#roundMs)
    }
  }

  // ---- the entries of hops ----------------------------------------------------------------------

  /**
   * Registers a hop or updates its entry, and returns its layer. Returns undefined if the peer may
   * not be a hop, or no layer has room for it.
   */
  register(peer: HopIdentity, registration: HopRegistration): Layer | undefined {
    if (!this.#mayBeHop(peer.id)) {
      return undefined
    }

    this.#removeExpired()

    const layer = this.#findLayerFor(peer, registration.layer)
    if (layer !== undefined) {
      this.#saveRegistration(peer, layer, registration)
      this.#scheduleNotices()
    }

    return layer
  }

  #mayBeHop(id: PeerId): boolean {
    // An empty setting allows anyone to be a hop.
    const allowedHops = this.#settings.PRIVATE_HOPS
    return allowedHops.length === 0 || allowedHops.includes(id)
  }

  #findLayerFor(peer: HopIdentity, wantedLayer: Layer | undefined): Layer | undefined {
    // A listed hop keeps its layer, unless it wants another or has moved to another network
    // provider (ASN). Each provider may have only a share of a layer.
    const listed = this.#rows.get(peer.id)?.hop
    const wantsOtherLayer = wantedLayer != null && wantedLayer !== listed?.layer
    if (listed?.asn === peer.asn && !wantsOtherLayer) {
      return listed.layer
    }

    const others = [...this.#rows.values()].map(({ hop }) => hop).filter(({ id }) => id !== peer.id)
    return chooseLayer(others, peer.asn, wantedLayer)
  }

  #saveRegistration(peer: HopIdentity, layer: Layer, { users, records }: HopRegistration): void {
    const nowMs = Date.now()
    const row = this.#rows.get(peer.id)
    const listed = row?.hop

    // Readers download the records only if they have changed, so unchanged ones keep their time.
    const recordsAtMs = listed?.records.join() === records.join() ? listed.recordsAtMs : nowMs

    this.#save({
      id: peer.id,
      hop: { ...peer, layer, users, records, recordsAtMs },
      renewedAtMs: nowMs,
      deliveries: row === undefined ? [] : this.#recentDeliveries(row),
    })
  }

  /**
   * Called when a hop of the last layer has put a message into its recipient's mailbox. The
   * message's id is published with the hop list, so that the sender learns of the delivery by
   * reading the same list as everyone else, without revealing which message is theirs.
   */
  confirmDelivery(hop: PeerId, id: string): void {
    const row = this.#rows.get(hop)
    if (row?.hop.layer !== 'delivery') {
      return
    }

    // We keep deliveries as long as an entry lives. An honest hop cannot make more in that time.
    const deliveriesMax = HOP_LIFETIME_TICKS * TICK_PUTS_MAX
    const deliveries = [...this.#recentDeliveries(row), { id, atMs: Date.now() }]
    this.#save({ ...row, deliveries: deliveries.slice(-deliveriesMax) })
  }

  #recentDeliveries({ deliveries }: Row): Row['deliveries'] {
    return deliveries.filter(({ atMs }) => Date.now() - atMs < this.#entryLifetimeMs)
  }

  #save(row: Row): void {
    this.#tables
      .write()
      .insert(hops)
      .values(row)
      .onConflictDoUpdate({ target: hops.id, set: row })
      .run()

    this.#rows.set(row.id, row)
  }

  #removeExpired(): void {
    for (const [id, row] of this.#rows) {
      if (Date.now() - this.#findSeenAtMs(row) >= this.#entryLifetimeMs) {
        this.#rows.delete(id)
        this.#tables.write().delete(hops).where(eq(hops.id, id)).run()
      }
    }
  }

  /**
   * Returns when the hop last registered or pinged. A ping counts only if the same registration
   * would be accepted again: the peer must still be allowed, and in the same autonomous system.
   */
  #findSeenAtMs({ hop, renewedAtMs }: Row): number {
    const sockets = this.#mayBeHop(hop.id) ? this.sockets.find('hop', hop.id) : []
    const pingsAtMs = sockets
      .filter((socket) => this.sockets.hasAccess(socket))
      .filter((socket) => this.sockets.getState(socket)?.hopAsn === hop.asn)
      .map((socket) => this.ctx.getWebSocketAutoResponseTimestamp(socket)?.getTime() ?? 0)

    return Math.max(renewedAtMs, this.#round.seenAtMs[hop.id] ?? 0, ...pingsAtMs)
  }
}

/** Returns the same text for equal lists. Their order changes when the object reloads its rows. */
function describeList(listed: readonly ListedHop[]): string {
  return listed
    .map((hop) => JSON.stringify(hop))
    .sort()
    .join()
}
