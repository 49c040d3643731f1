// The Durable Object of a mailbox. It gives the mailbox machine (protocol/mail/mailbox/machine.ts) its storage, sockets and alarm, and
// checks proofs. The platform sends answers only after the writes are on the disk.

import { LEASE_HEADER, type Lease, parseLease } from '../../protocol/core/access/lease.ts'
import type { PassSecrets } from '../../protocol/core/crypto/admission/keys.ts'
import { GRANT_BYTES } from '../../protocol/core/crypto/admission/pass.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { DropCounts } from '../../protocol/core/drops.ts'
import { connectionsMax, type ProtectionSettings } from '../../protocol/core/rate-limit/connection-limit.ts'
import { KEEP_ALIVE_MS } from '../../protocol/core/room/limits.ts'
import { GRANT_HEADER } from '../../protocol/core/room/upgrade-headers.ts'
import { memoized } from '../../protocol/core/settings/settings-cache.ts'
import { fromBase64url } from '../../protocol/core/wire/base64url-decoder.ts'
import { type RefusalCode, WIRE_VERSION } from '../../protocol/core/wire/frame-registry.ts'
import { encodeMail, type HelloFrame, tryDecodePutRequest } from '../../protocol/mail/frames.ts'
import { MAILBOX_SETTINGS, type MailboxSettings, mailboxConfig } from '../../protocol/mail/mailbox/config.ts'
import { type CallerRecord, newCaller } from '../../protocol/mail/mailbox/connection.ts'
import { SEQ_LIMIT } from '../../protocol/mail/mailbox/cursor.ts'
import { MAILBOX_SENDERS_MAX } from '../../protocol/mail/mailbox/limits.ts'
import { MailboxMachine } from '../../protocol/mail/mailbox/machine.ts'
import { type MailboxPlace, placeOf } from '../../protocol/mail/mailbox/object-name.ts'
import { PrekeyDispenser } from '../../protocol/mail/mailbox/prekey-dispenser.ts'
import type { MailReport } from '../../protocol/mail/mailbox/registry-report.ts'
import type {
  AccessRules,
  MailboxEffect,
  MailboxInput,
  Page,
  PutOutcome,
} from '../../protocol/mail/mailbox/types.ts'
import { AUDIENCE_HEADER, HELLO_HEADER, helloOf } from '../../protocol/mail/mailbox/upgrade-headers.ts'
import { Admissions } from '../core/admissions.ts'
import { Alarm } from '../core/alarm.ts'
import { EdgeObject, type TraceSettings, tracedFetch } from '../core/edge-object.ts'
import type { Refusal } from '../core/feature.ts'
import { type LeaseSettings, Leases } from '../core/leases.ts'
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
import { ProofVerifier } from './proof-verifier.ts'
import { storePublication } from './publication.ts'
import { type MailboxNamespace, PutForwarder } from './put-forwarder.ts'
import { type Answer, PutQueue } from './put-queue.ts'
import { type RegistryNamespace, RegistryNotifier } from './registry-notifier.ts'
import { SocketHandler } from './socket-handler.ts'
import { SqliteEnvelopeStore, SqliteOwnerStore, Tables } from './sqlite-store.ts'

interface Settings extends MailboxSettings, PassSecrets, ProtectionSettings, TraceSettings, LeaseSettings {
  readonly MAILBOXES: MailboxNamespace
  /** Absent in deployments without network statistics. */
  readonly REGISTRIES?: RegistryNamespace
}

const RULES = [...Object.keys(MAILBOX_SETTINGS), 'RATE_CONNECTIONS'] as (keyof Settings)[]
const rulesOf = memoized(RULES, (env: Settings) => ({
  config: mailboxConfig(env),
  connectionsMax: connectionsMax(env),
}))

export class RelayMailbox extends EdgeObject<Settings> {
  readonly #rules: ReturnType<typeof rulesOf>
  readonly #place: MailboxPlace | undefined
  readonly #letters: SqliteEnvelopeStore
  readonly #owner: SqliteOwnerStore
  readonly #alarm: Alarm
  readonly #leases: Leases
  readonly #connections: MailboxConnections
  readonly #socketHandler: SocketHandler
  readonly #putQueue: PutQueue
  readonly #prekeys: PrekeyDispenser
  readonly #renewal: PassRenewal
  readonly #notifier: RegistryNotifier | undefined
  readonly #admissions: Admissions
  readonly #drops = new DropCounts()
  #made: MailboxMachine<Answer> | undefined
  /** Number of transactions with puts. */
  #transactions = 0
  #storeFailures = 0

  constructor(ctx: DurableObjectState, env: Settings) {
    super(ctx, env)
    this.#rules = rulesOf(env)
    this.#place = placeOf(ctx.id.name)
    const tables = new Tables(ctx.storage)
    this.#letters = new SqliteEnvelopeStore(tables)
    this.#owner = new SqliteOwnerStore(tables)
    this.#alarm = new Alarm(ctx, tables.exist)
    this.#leases = new Leases(ctx, env, this.#alarm)
    this.#connections = new MailboxConnections(ctx)
    this.#prekeys = new PrekeyDispenser(this.#owner)
    this.#renewal = new PassRenewal(env)
    if (this.#place !== undefined && env.REGISTRIES !== undefined)
      this.#notifier = new RegistryNotifier(env.REGISTRIES, this.#place)
    const { network, id } = this.#place ?? { network: '', id: new Uint8Array(SIZES.hash) }
    const proofs = new ProofVerifier(env, id)
    this.#putQueue = new PutQueue({
      verify: (request, audience) => proofs.verify(request, audience, this.#owner.access()),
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
    const close = (_: Uint8Array, refusal: Refusal) => this.#closeOwner(refusal)
    this.#admissions = new Admissions({ ctx, env, network, close })
    this.#socketHandler = new SocketHandler({
      mailbox: id,
      rates: this.#rules.config.socket,
      callers: this.#connections,
      forwarding: new PutForwarder(env.MAILBOXES, network, flush),
      put: (request, audience, answer) => this.#put(request, audience, answer),
      took: (ids) => this.#receive({ kind: 'took', ids }),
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
    this.#socketHandler.hear(caller, message, Date.now())
    if (caller.record.isOwner && this.#place !== undefined) this.#admissions.heard(this.#place.id)
    // Saves the sender's new rate limits once for all frames of the message.
    if (!this.#putQueue.isSitting) this.#connections.flush()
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

  override alarm(): void {
    this.#alarm.rang()
    const owner = this.#connections.owner()
    this.#leases.check(
      () => owner && { socket: owner.socket, close: () => this.#leave(owner, 'lease-ended') },
    )
    this.#receive({ kind: 'wake' })
  }

  // ---- calls of the Worker and of other mailboxes --------------------------------------------

  put(
    audience: Uint8Array,
    request: Uint8Array,
  ): Promise<{ readonly outcome: PutOutcome; readonly id: Uint8Array | undefined }> {
    return new Promise((resolve) => {
      this.#put(request, audience, (outcome, id) => resolve({ outcome, id }))
    })
  }

  /** Returns the results in order. */
  putAll(audience: Uint8Array, requests: readonly Uint8Array[]): Promise<readonly PutOutcome[]> {
    return Promise.all(
      requests.map((request) => new Promise<PutOutcome>((resolve) => this.#put(request, audience, resolve))),
    )
  }

  page(cursor: Uint8Array | undefined, limit: number): Page | undefined {
    const page = this.#machine.page(cursor, limit, Date.now())
    this.#notifyRegistry()
    return page
  }

  /** Returns how many existed, or undefined if the storage failed. */
  took(ids: readonly Uint8Array[]): number | undefined {
    return this.#receive({ kind: 'took', ids })
  }

  /** The Worker has checked the signature. Publishing the same keys again changes nothing. */
  publish(publication: Uint8Array): number {
    return storePublication(this.#owner, this.#prekeys, publication)
  }

  /** Returns true if the owner has opened the mailbox. */
  opened(): boolean {
    return this.#owner.opened
  }

  draw(): { readonly head: Uint8Array | undefined; readonly oneTime: Uint8Array | undefined } | undefined {
    if (!this.#owner.opened) return undefined
    const drawn = this.#prekeys.draw('stranger', Date.now())
    const owner = this.#connections.owner()
    if (drawn?.few === true && owner !== undefined) {
      this.#connections.send(owner, encodeMail({ kind: 'prekeysLeft', left: drawn.left }))
      this.#connections.flush()
    }
    return { head: drawn?.head, oneTime: drawn?.oneTime }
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

  deletePrekeys(): void {
    this.#owner.deletePrekeys()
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
      sittings: this.#transactions,
      storeFailures: this.#storeFailures,
      drops: this.#drops.all(),
    }
  }

  // ---- internal ------------------------------------------------------------------------------

  /** Made at first use, because pings and forwarded puts do not need it. */
  get #machine(): MailboxMachine<Answer> {
    if (this.#made !== undefined) return this.#made
    this.#made = new MailboxMachine(this.#letters, this.#rules.config, randomIncarnation())
    const owner = this.#connections.owner()
    if (owner !== undefined) this.#receive({ kind: 'resumed', state: owner.record.state })
    return this.#made
  }

  #enter(socket: WebSocket, headers: Headers): RefusalCode | undefined {
    const audience = fromBase64url(headers.get(AUDIENCE_HEADER) ?? '')
    if (this.#place === undefined || audience?.length !== SIZES.hash) return 'bad-request'
    const letters = headers.get(HELLO_HEADER)
    if (letters === null) {
      const tags = addressTags(headers)
      if (this.#connections.senders >= MAILBOX_SENDERS_MAX) return 'edge-busy'
      if (isAtConnectionLimit(this.ctx, tags, this.#rules.connectionsMax)) return 'edge-busy'
      this.#connections.accept(socket, newCaller(audience, undefined), tags)
      return undefined
    }
    const hello = helloOf(letters)
    const grant = fromBase64url(headers.get(GRANT_HEADER) ?? '')
    if (hello === undefined || grant?.length !== GRANT_BYTES) return 'bad-request'
    this.#acceptOwner(socket, hello, newCaller(audience, grant))
    this.#leases.grant('owner', parseLease(headers.get(LEASE_HEADER)))
    return undefined
  }

  #acceptOwner(socket: WebSocket, hello: HelloFrame, record: CallerRecord): void {
    this.#open()
    const before = this.#connections.owner()
    if (before !== undefined) this.#leave(before, 'superseded')
    const machine = this.#machine
    const owner = this.#connections.accept(socket, record)
    const ready = {
      kind: 'ready',
      version: WIRE_VERSION,
      keepAliveMs: KEEP_ALIVE_MS,
      stored: machine.stats(Date.now()).letters,
      oneTimeLeft: this.#owner.oneTimeLeft,
    } as const
    this.#connections.send(owner, encodeMail(ready))
    const cursor = hello.cursor.length === 0 ? undefined : hello.cursor
    this.#receive({ kind: 'hello', window: { letters: hello.letters, bytes: hello.bytes }, cursor })
  }

  /**
   * Removes a connection, and tells its peer why if there is a code. The machine hears of it only if the owner left by its current socket.
   * The last events of an older one may arrive after the owner has come back, if the object slept meanwhile.
   */
  #leave(caller: Caller, code?: RefusalCode, retryAfterMs?: number): void {
    const wasOwner = this.#connections.owner() === caller
    this.#connections.dismiss(caller, code, retryAfterMs)
    if (wasOwner && this.#made !== undefined) this.#receive({ kind: 'ownerGone' })
  }

  #put(bytes: Uint8Array, audience: Uint8Array, answer: Answer): void {
    const request = tryDecodePutRequest(bytes)
    if (request === undefined) return answer({ ok: false, reason: 'malformed', retryAfterMs: 0 })
    if (!this.#owner.opened) return answer({ ok: false, reason: 'no-such-mailbox', retryAfterMs: 0 })
    this.#putQueue.take({ request, audience, answer })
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
      if (effect.kind === 'taken') taken = effect.letters
      else this.#perform(effect)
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
    if (this.#owner.opened) return
    this.#owner.open()
    this.#notifier?.say()
  }

  #perform(effect: Exclude<MailboxEffect<Answer>, { kind: 'taken' }>): void {
    switch (effect.kind) {
      case 'answer':
        return effect.to(effect.outcome)
      case 'push': {
        const owner = this.#connections.owner()
        const { id, priority, hour, envelope } = effect.letter
        const letter = { kind: 'letter', id, priority, hour, cursor: effect.cursor, envelope } as const
        if (owner !== undefined) this.#connections.send(owner, encodeMail(letter))
        return
      }
      case 'remember': {
        const owner = this.#connections.owner()
        if (owner === undefined) return
        owner.record.state = effect.state
        return this.#connections.remember(owner)
      }
      case 'storeFailed':
        this.#storeFailures++
        return
    }
  }
}

function randomIncarnation(): number {
  const [high, low] = crypto.getRandomValues(new Uint32Array(2)) as unknown as [number, number]
  return (high * 2 ** 32 + low) % SEQ_LIMIT
}
