// The Durable Object of a mailbox. It gives the mailbox machine (protocol/mail/mailbox/machine.ts) its storage, sockets and alarm, and
// checks proofs. The platform sends answers only after the writes are on the disk.

import { LEASE_HEADER, type Lease, parseLease } from '../../protocol/core/access/lease.ts'
import { GRANT_BYTES } from '../../protocol/core/crypto/admission/pass.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { DropCounts } from '../../protocol/core/drops.ts'
import { KEEP_ALIVE_MS } from '../../protocol/core/room/limits.ts'
import { GRANT_HEADER } from '../../protocol/core/room/upgrade-headers.ts'
import { fromBase64url } from '../../protocol/core/wire/base64url-decoder.ts'
import { equalBytes } from '../../protocol/core/wire/bytes.ts'
import { type RefusalCode, WIRE_VERSION } from '../../protocol/core/wire/frame-registry.ts'
import { encodeMail, type HelloFrame, tryDecodePutRequest } from '../../protocol/mail/frames.ts'
import { type CallerRecord, newCaller } from '../../protocol/mail/mailbox/connection.ts'
import { SEQ_LIMIT } from '../../protocol/mail/mailbox/cursor.ts'
import { MAILBOX_EVENT } from '../../protocol/mail/mailbox/events.ts'
import { MAILBOX_SENDERS_MAX } from '../../protocol/mail/mailbox/limits.ts'
import { MailboxMachine } from '../../protocol/mail/mailbox/machine.ts'
import { type MailboxPlace, placeOf } from '../../protocol/mail/mailbox/object-name.ts'
import type { MailReport } from '../../protocol/mail/mailbox/registry-report.ts'
import type {
  AccessRules,
  MailboxInput,
  Page,
  PrekeyDraw,
  PutOutcome,
} from '../../protocol/mail/mailbox/types.ts'
import { AUDIENCE_HEADER, HELLO_HEADER, helloOf } from '../../protocol/mail/mailbox/upgrade-headers.ts'
import { Admissions } from '../core/admissions.ts'
import { Alarm } from '../core/alarm.ts'
import { EdgeObject, tracedFetch } from '../core/edge-object.ts'
import type { Refusal } from '../core/feature.ts'
import { Leases } from '../core/leases.ts'
import { PassRenewal } from '../core/pass-renewal.ts'
import {
  addressTags,
  answerClose,
  answerKeepAlives,
  isAtConnectionLimit,
  refuseSocket,
  upgraded,
} from '../core/websocket.ts'
import { type Caller, MailboxConnections } from './connections.ts'
import { storeDevice, storedDevices } from './device-store.ts'
import { type MailboxEnv, mailboxRules } from './mailbox-env.ts'
import { MailboxExpiry } from './mailbox-expiry.ts'
import { PrekeyDraws } from './prekey-draws.ts'
import { ProofVerifier } from './proof-verifier.ts'
import { PutForwarder } from './put-forwarder.ts'
import { type Answer, type PutOrigin, PutQueue } from './put-queue.ts'
import { RegistryNotifier } from './registry-notifier.ts'
import { SocketHandler } from './socket-handler.ts'
import { MailboxTables, SqliteEnvelopeStore, SqliteOwnerStore } from './sqlite-store.ts'

export class RelayMailbox extends EdgeObject<MailboxEnv> {
  readonly #rules: ReturnType<typeof mailboxRules>
  readonly #place: MailboxPlace | undefined
  readonly #tables: MailboxTables
  readonly #expiry: MailboxExpiry
  readonly #owner: SqliteOwnerStore
  readonly #alarm: Alarm
  readonly #leases: Leases
  readonly #connections: MailboxConnections
  readonly #socketHandler: SocketHandler
  readonly #putQueue: PutQueue
  readonly #prekeys: PrekeyDraws
  readonly #renewal: PassRenewal
  readonly #notifier: RegistryNotifier | undefined
  readonly #admissions: Admissions
  readonly #drops = new DropCounts()
  #made: MailboxMachine<Answer> | undefined
  /** Number of transactions with puts. */
  #transactions = 0
  #storeFailures = 0

  constructor(ctx: DurableObjectState, env: MailboxEnv) {
    super(ctx, env)
    this.#rules = mailboxRules(env)
    this.#place = placeOf(ctx.id.name)
    this.#tables = new MailboxTables(ctx.storage)
    this.#owner = new SqliteOwnerStore(this.#tables)
    this.#alarm = new Alarm(ctx, this.#tables.exist)
    this.#leases = new Leases(ctx, env, this.#alarm)
    this.#connections = new MailboxConnections(ctx)
    this.#prekeys = new PrekeyDraws(ctx.storage, this.#owner, this.#connections)
    this.#renewal = new PassRenewal(env)
    if (this.#place !== undefined && env.REGISTRIES !== undefined)
      this.#notifier = new RegistryNotifier(env.REGISTRIES, this.#place)
    this.#expiry = new MailboxExpiry(ctx, this.#alarm, env.MAILBOXES, this.#notifier)
    const { network, id } = this.#place ?? { network: '', id: new Uint8Array(SIZES.hash) }
    const proofs = new ProofVerifier(env, id)
    this.#putQueue = new PutQueue({
      verify: (incoming) => proofs.verify(incoming, this.#owner.access()),
      decide: (puts, refused) => {
        for (const { reason, answer } of refused) {
          this.#machine.tally.noteRefused(reason)
          answer({ ok: false, reason, retryAfterMs: 0 })
        }
        if (puts.length > 0) this.#transactions++
        this.#receive({ kind: 'puts', puts })
      },
    })
    const flush = () => this.#connections.flush()
    const close = (peer: Uint8Array, refusal: Refusal) => equalBytes(peer, id) && this.#closeOwner(refusal)
    this.#admissions = new Admissions({ ctx, env, network, close })
    this.#socketHandler = new SocketHandler({
      mailbox: id,
      rates: this.#rules.config.socket,
      callers: this.#connections,
      forwarding: new PutForwarder(env.MAILBOXES, network, flush),
      put: (request, origin, answer) => this.#put(request, origin, answer),
      ack: (ids) => this.#receive({ kind: 'ack', ids }),
      renewPass: (caller) => ctx.waitUntil(this.#renewPass(caller)),
      expel: (caller, code) => {
        if (caller.record.isOwner) this.#admissions.dropped(id, code)
        this.#leave(caller, code)
      },
      drop: (reason, { record }) => {
        this.#drops.count(reason)
        if (record.isOwner) this.#admissions.dropped(id, reason)
      },
    })
    answerKeepAlives(ctx)
  }

  // ---- sockets ----------------------------------------------------------------------------------------------

  /** Called by the Worker only. It has checked the pass of an owner. */
  override fetch(request: Request): Response | Promise<Response> {
    return tracedFetch(this.ctx, this.env, 'RelayMailbox', request, () => this.#accept(request))
  }

  #accept(request: Request): Response | Promise<Response> {
    const { 0: client, 1: server } = new WebSocketPair()
    const { headers } = request
    const enter = (refusal: Refusal | undefined) => {
      const { code = this.#enter(server, headers), retryAfterMs } = refusal ?? {}
      if (code !== undefined) refuseSocket(server, code, retryAfterMs)
      return upgraded(client)
    }
    // Senders are not admitted by their id. Each of their puts carries its own proof.
    if (this.#place === undefined || !headers.has(HELLO_HEADER)) return enter(undefined)
    const refusal = this.#admissions.admit(this.#place.id)
    return refusal instanceof Promise ? refusal.then(enter) : enter(refusal)
  }

  /** Closes the owner's connection. Its messages stay until it may connect again. */
  #closeOwner({ code, retryAfterMs }: Refusal): void {
    const owner = this.#connections.owner()
    if (owner !== undefined) this.#leave(owner, code, retryAfterMs)
  }

  override webSocketMessage(socket: WebSocket, message: ArrayBuffer | string): void {
    const caller = this.#connections.of(socket)
    if (caller === undefined) return
    this.#socketHandler.receive(caller, message, Date.now())
    if (caller.record.isOwner && this.#place !== undefined) this.#admissions.peerActive(this.#place.id)
    // Saves the sender's new rate limits once for all frames of the message.
    if (!this.#putQueue.hasPending) this.#connections.flush()
  }

  override webSocketClose(socket: WebSocket, code: number, reason: string): void {
    const caller = this.#connections.of(socket)
    if (caller !== undefined) this.#leave(caller)
    answerClose(socket, code, reason)
  }

  override webSocketError(socket: WebSocket): void {
    const caller = this.#connections.of(socket)
    if (caller !== undefined) this.#leave(caller)
  }

  renewLease(id: string, lease: Lease): void {
    this.#leases.renew(id, lease)
  }

  override async alarm(): Promise<void> {
    this.#alarm.rang()
    const owner = this.#connections.owner()
    this.#leases.check(
      () => owner && { socket: owner.socket, close: () => this.#leave(owner, 'lease-ended') },
    )
    this.#receive({ kind: 'wake' })
    // A mailbox with envelopes has another alarm.
    if (!this.#owner.opened || this.#machine.wakeAtMs !== undefined) return
    await this.#expiry.check(owner !== undefined || this.#putQueue.hasPending, () => {
      this.#made = undefined
      return this.#tables.deleteAll()
    })
  }

  // ---- calls of the Worker and of other mailboxes --------------------------------------------

  put(audience: Uint8Array, request: Uint8Array, address?: string) {
    return new Promise<{ readonly outcome: PutOutcome; readonly id: Uint8Array | undefined }>((resolve) => {
      this.#put(request, { audience, address }, (outcome, id) => resolve({ outcome, id }))
    })
  }

  /** Returns the results in order. */
  putAll(audience: Uint8Array, requests: readonly Uint8Array[], address?: string): Promise<PutOutcome[]> {
    return Promise.all(requests.map(async (request) => (await this.put(audience, request, address)).outcome))
  }

  page(cursor: Uint8Array | undefined, limit: number): Page | undefined {
    if (this.#owner.opened) this.#expiry.postpone()
    const page = this.#machine.page(cursor, limit, Date.now())
    this.#notifyRegistry()
    return page
  }

  /** Returns how many existed, or undefined if the storage failed. */
  deleteEnvelopes(ids: readonly Uint8Array[]): number | undefined {
    return this.#receive({ kind: 'ack', ids })
  }

  /** The Worker has checked the signature. Publishing the same keys again changes nothing. */
  publish(publication: Uint8Array): number {
    this.#open()
    return this.#prekeys.publish(publication)
  }

  opened(): boolean {
    return this.#owner.opened
  }

  draw(request: PrekeyDraw) {
    return this.#owner.opened ? this.#prekeys.draw(request) : undefined
  }

  setAccess(rules: AccessRules): void {
    this.#open()
    this.#owner.setAccess(rules)
  }

  devices() {
    return this.#owner.opened ? storedDevices(this.ctx.storage) : []
  }

  addDevice(id: string) {
    this.#open()
    return storeDevice(this.ctx.storage, id, Date.now())
  }

  /** Another device of the owner takes over this mailbox. */
  deletePrekeys(): void {
    this.#owner.deletePrekeys()
    this.tellFeatures(MAILBOX_EVENT.deviceReplaced)
  }

  /** Called by the registry. Undefined if the mailbox was never opened. */
  figures(): MailReport | undefined {
    if (!this.#owner.opened) return undefined
    const { tally } = this.#machine
    const { oldestHour = null, ...gauges } = this.#machine.stats(Date.now())
    this.#notifier?.asked(tally.events)
    return { counts: tally.all(), gauges: { ...gauges, oldestHour } }
  }

  /** Called by the health route and by tests. Writes nothing. */
  probe() {
    return {
      opened: this.#owner.opened,
      sockets: this.#connections.count,
      transactions: this.#transactions,
      storeFailures: this.#storeFailures,
      drops: this.#drops.all(),
    }
  }

  // ---- internal ------------------------------------------------------------------------------

  /** Made at first use, because pings and forwarded puts do not need it. */
  get #machine(): MailboxMachine<Answer> {
    if (this.#made !== undefined) return this.#made
    const store = new SqliteEnvelopeStore(this.#tables)
    this.#made = new MailboxMachine(store, this.#rules.config, randomIncarnation())
    const owner = this.#connections.owner()
    if (owner !== undefined) this.#receive({ kind: 'resumed', state: owner.record.state })
    return this.#made
  }

  #enter(socket: WebSocket, headers: Headers): RefusalCode | undefined {
    const audience = fromBase64url(headers.get(AUDIENCE_HEADER) ?? '')
    if (this.#place === undefined || audience?.length !== SIZES.hash) return 'bad-request'
    const encodedHello = headers.get(HELLO_HEADER)
    if (encodedHello === null) {
      const tags = addressTags(headers)
      if (this.#connections.senders >= MAILBOX_SENDERS_MAX) return 'edge-busy'
      if (isAtConnectionLimit(this.ctx, tags, this.#rules.connectionsMax)) return 'edge-busy'
      this.#connections.accept(socket, newCaller(audience, undefined), headers)
      return undefined
    }
    const hello = helloOf(encodedHello)
    const grant = fromBase64url(headers.get(GRANT_HEADER) ?? '')
    if (hello === undefined || grant?.length !== GRANT_BYTES) return 'bad-request'
    this.#acceptOwner(socket, hello, newCaller(audience, grant), headers)
    this.#leases.grant('owner', parseLease(headers.get(LEASE_HEADER)))
    return undefined
  }

  #acceptOwner(socket: WebSocket, hello: HelloFrame, record: CallerRecord, headers: Headers): void {
    this.#open()
    const before = this.#connections.owner()
    if (before !== undefined) this.#leave(before, 'superseded')
    const machine = this.#machine
    const owner = this.#connections.accept(socket, record, headers)
    const ready = {
      kind: 'ready',
      version: WIRE_VERSION,
      keepAliveMs: KEEP_ALIVE_MS,
      stored: machine.stats(Date.now()).envelopes,
      oneTimeLeft: this.#owner.oneTimeLeft,
    } as const
    this.#connections.send(owner, encodeMail(ready))
    this.tellFeatures(MAILBOX_EVENT.ownerConnected)
    const cursor = hello.cursor.length === 0 ? undefined : hello.cursor
    this.#receive({ kind: 'hello', window: { envelopes: hello.envelopes, bytes: hello.bytes }, cursor })
  }

  /**
   * Removes a connection, and tells its peer why if there is a code. The machine hears of it only if the owner left by its current socket.
   * The last events of an older one may arrive after the owner has come back, if the object slept meanwhile.
   */
  #leave(caller: Caller, code?: RefusalCode, retryAfterMs?: number): void {
    const wasOwner = this.#connections.owner() === caller
    this.#connections.dismiss(caller, code, retryAfterMs)
    if (wasOwner) this.#expiry.postpone()
    if (wasOwner && this.#made !== undefined) this.#receive({ kind: 'ownerGone' })
  }

  #put(bytes: Uint8Array, origin: PutOrigin, answer: Answer): void {
    const request = tryDecodePutRequest(bytes)
    if (request === undefined) return answer({ ok: false, reason: 'malformed', retryAfterMs: 0 })
    if (!this.#owner.opened) return answer({ ok: false, reason: 'no-such-mailbox', retryAfterMs: 0 })
    const answered: Answer = (outcome, id) => {
      answer(outcome, id)
      if (outcome.ok && !outcome.known && request.priority !== 'low' && this.#isOwnerAway)
        this.tellFeatures(MAILBOX_EVENT.mailWaits)
    }
    this.#putQueue.add({ ...origin, request, answer: answered })
  }

  /** The socket of a page that a phone has frozen stays open, but its pings stop. */
  get #isOwnerAway(): boolean {
    const owner = this.#connections.owner()
    const pingedAt = owner && this.ctx.getWebSocketAutoResponseTimestamp(owner.socket)
    return owner === undefined || (!!pingedAt && Date.now() - pingedAt.getTime() > 3 * KEEP_ALIVE_MS)
  }

  async #renewPass(caller: Caller): Promise<void> {
    if (this.#place === undefined) return
    this.#connections.send(caller, await this.#renewal.answer(this.#place.id, caller.record.grant))
    this.#connections.flush()
  }

  /** Returns how many envelopes were deleted, if the input did that. */
  #receive(input: MailboxInput<Answer>): number | undefined {
    let taken: number | undefined
    for (const effect of this.#machine.receive(input, Date.now())) {
      if (effect.kind === 'taken') taken = effect.envelopes
      else if (effect.kind === 'answer') effect.to(effect.outcome)
      else if (effect.kind === 'storeFailed') this.#storeFailures++
      else this.#connections.perform(effect)
    }
    this.#connections.flush()
    this.#alarm.noLaterThan(this.#machine.wakeAtMs)
    this.#notifyRegistry()
    return taken
  }

  #notifyRegistry(): void {
    if (this.#owner.opened) this.#notifier?.noted(this.#machine.tally.events)
  }

  #open(): void {
    this.#expiry.postpone()
    if (this.#owner.opened) return
    this.#owner.open()
    this.#notifier?.say()
  }
}

function randomIncarnation(): number {
  const [high, low] = crypto.getRandomValues(new Uint32Array(2)) as unknown as [number, number]
  return (high * 2 ** 32 + low) % SEQ_LIMIT
}
