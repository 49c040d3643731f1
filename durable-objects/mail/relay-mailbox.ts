// The Durable Object of a mailbox. It gives the mailbox machine (protocol/mail/mailbox/machine.ts) its storage, sockets and alarm, and
// checks proofs. The platform sends answers only after the writes are on the disk.

import { GRANT_BYTES } from '../../protocol/core/admission/pass.ts'
import { DropCounts } from '../../protocol/core/base/drops.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import type { Rate } from '../../protocol/core/base/token-bucket.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { Budget, type Payer } from '../../protocol/core/edge/budget/budget.ts'
import { quotaProblemOf } from '../../protocol/core/edge/budget/quota.ts'
import {
  KEEP_ALIVE_MS,
  TOKEN_COST,
  TOKENS_BURST,
  TOKENS_PER_SECOND,
} from '../../protocol/core/room/server/limits.ts'
import { GRANT_HEADER } from '../../protocol/core/room/upgrade-headers.ts'
import { messagesOf } from '../../protocol/core/wire/batch.ts'
import { encode } from '../../protocol/core/wire/codec.ts'
import { FRAME, WIRE_VERSION } from '../../protocol/core/wire/frame-registry.ts'
import {
  envelopeCost,
  NEW_DEVICE_COST,
  NEW_MAILBOX_COST,
  ownerCost,
  publicationCost,
  RELEASED_BYTES_MIN,
} from '../../protocol/mail/cost.ts'
import type { MailRefusal } from '../../protocol/mail/frame-types.ts'
import { encodeMail, tryDecodeMail, tryDecodePutRequest } from '../../protocol/mail/frames.ts'
import { mailboxGauges } from '../../protocol/mail/mailbox/counters.ts'
import { SEQ_LIMIT } from '../../protocol/mail/mailbox/cursor.ts'
import { MAILBOX_EVENT } from '../../protocol/mail/mailbox/events.ts'
import { MAILBOX_MESSAGE_BYTES_MAX } from '../../protocol/mail/mailbox/limits.ts'
import { MailboxMachine } from '../../protocol/mail/mailbox/machine.ts'
import { type MailboxPlace, placeOf } from '../../protocol/mail/mailbox/object-name.ts'
import type {
  AccessRules,
  MailboxInput,
  Page,
  PrekeyDraw,
  PutOutcome,
} from '../../protocol/mail/mailbox/types.ts'
import { HELLO_HEADER, helloOf } from '../../protocol/mail/mailbox/upgrade-headers.ts'
import { Alarm } from '../core/alarm.ts'
import type { Refusal } from '../core/feature.ts'
import { MetricsReporter } from '../core/metrics-reporter.ts'
import { PassRenewal } from '../core/pass-renewal.ts'
import { BAD_REQUEST, BUSY, LeasedSockets, type Newcomer, SocketObject } from '../core/sockets.ts'
import { sendTo } from '../core/websocket.ts'
import { SEEN_PRECISION_MS, storeDevice, storedDevices } from './device-store.ts'
import { configOf, type MailboxEnv } from './mailbox-env.ts'
import { MailboxExpiry } from './mailbox-expiry.ts'
import { PrekeyDraws } from './prekey-draws.ts'
import { ProofVerifier } from './proof-verifier.ts'
import { isRepeated } from './publication.ts'
import { MailboxTables, SqliteEnvelopeStore, SqliteOwnerStore } from './sqlite-store.ts'

/** The attachment of the owner's socket. */
interface OwnerState {
  /** The grant of the owner's pass, which is needed to renew it. */
  readonly grant: Uint8Array
  /** What the machine saved about this socket. It gets it back when the object wakes. */
  state: Uint8Array
}

interface PutResult {
  readonly outcome: PutOutcome
  /** Undefined if the envelope was refused before it was hashed. */
  readonly id: Uint8Array | undefined
}

type Answer = (outcome: PutOutcome) => void

/** For the owner's frames that delete no envelope, priced as in a room. Above: the socket is closed as `flooding`. */
const OWNER_RATE: Rate = { perSecond: TOKENS_PER_SECOND, burst: TOKENS_BURST }
/** Puts whose proofs are being verified. Their envelopes take up to 64 MiB, half the memory of an isolate. Above: `rate-limited`. */
const VERIFYING_MAX = 256
const BUSY_RETRY_MS = 250
/** Stores how many bytes of prekeys the owner has paid for. */
const PAID_PREKEYS_KEY = 'paidPrekeyBytes'

export class RelayMailbox extends SocketObject<MailboxEnv> {
  protected readonly className = 'RelayMailbox'
  /** Holds at most one socket, which is the owner's. */
  protected readonly sockets: LeasedSockets<OwnerState>
  readonly #place: MailboxPlace | undefined
  readonly #tables: MailboxTables
  readonly #expiry: MailboxExpiry
  readonly #owner: SqliteOwnerStore
  readonly #alarm: Alarm
  readonly #proofs: ProofVerifier
  readonly #prekeys: PrekeyDraws
  readonly #renewal: PassRenewal
  readonly #reporter: MetricsReporter
  readonly #budget = new Budget(this.env, Date.now)
  readonly #drops = new DropCounts()
  #made: MailboxMachine<Answer> | undefined
  #payingToOpen: Promise<void> | undefined
  #verifying = 0
  #storeFailures = 0
  /** The last failure of the storage. A put names it if Cloudflare's quota is the cause. */
  #storeError: unknown
  #reportedEvents = 0

  constructor(ctx: DurableObjectState, env: MailboxEnv) {
    super(ctx, env)
    this.#place = placeOf(ctx.id.name)
    this.#tables = new MailboxTables(ctx.storage)
    this.#owner = new SqliteOwnerStore(this.#tables)
    this.#alarm = new Alarm(ctx, this.#tables.exist)
    this.sockets = new LeasedSockets(ctx, env, {
      version: 1,
      silenceMs: 3 * KEEP_ALIVE_MS,
      onClose: (socket) => this.#ownerLeft(this.sockets.tagsOf(socket).payer),
    })
    this.#prekeys = new PrekeyDraws(ctx.storage, this.#owner, (frame) => this.#sendToOwner([frame]))
    this.#renewal = new PassRenewal(env)
    const source = { kind: 'mailbox', network: this.#place?.network ?? '', name: ctx.id.name ?? '' } as const
    this.#reporter = new MetricsReporter(env, source, () => ({ gauges: this.#gauges() }))
    this.#expiry = new MailboxExpiry(ctx, this.#alarm, env.MAILBOXES, this.#reporter)
    this.#proofs = new ProofVerifier(env, this.#place?.id ?? new Uint8Array(SIZES.hash))
  }

  // ---- the owner's socket -----------------------------------------------------------------------------------

  protected async accept(newcomer: Newcomer): Promise<Refusal | undefined> {
    const hello = helloOf(newcomer.headers.get(HELLO_HEADER) ?? '')
    const grant = fromBase64url(newcomer.headers.get(GRANT_HEADER) ?? '')
    if (this.#place === undefined || hello === undefined || grant?.length !== GRANT_BYTES) return BAD_REQUEST
    await this.#open(newcomer.caller.payer)
    if (!this.sockets.admits(newcomer.caller)) return BUSY
    for (const before of this.sockets.all.keys()) this.sockets.close(before, 'superseded')
    const machine = this.#machine
    this.sockets.add(newcomer, { grant, state: new Uint8Array() }, { leaseId: 'owner' })
    const ready = {
      kind: 'ready',
      version: WIRE_VERSION,
      keepAliveMs: KEEP_ALIVE_MS,
      stored: machine.stats(Date.now()).envelopes,
      oneTimeLeft: this.#owner.oneTimeLeft,
    } as const
    this.#sendToOwner([encodeMail(ready)])
    this.notifyFeatures(MAILBOX_EVENT.ownerConnected)
    const cursor = hello.cursor.length === 0 ? undefined : hello.cursor
    this.#receive({ kind: 'hello', window: { envelopes: hello.envelopes, bytes: hello.bytes }, cursor })
    return undefined
  }

  override webSocketMessage(socket: WebSocket, message: ArrayBuffer | string): void {
    this.sockets.closeExpired()
    const owner = this.sockets.of(socket)
    if (owner === undefined) return
    this.sockets.noteActive(socket)
    const bytes = typeof message === 'string' ? new Uint8Array() : new Uint8Array(message)
    const isTooLarge = bytes.length > MAILBOX_MESSAGE_BYTES_MAX
    const frame = isTooLarge ? undefined : tryDecodeMail(bytes)
    // The senders' rate limits already bound the acknowledgements that delete something.
    if (frame?.kind === 'ack' && this.deleteEnvelopes(frame.ids)) return
    const wantsPass = bytes.length === 1 && bytes[0] === FRAME.passWanted
    if (!this.sockets.spend(socket, OWNER_RATE, wantsPass ? TOKEN_COST.pass : TOKEN_COST.message)) {
      this.sockets.noteDropped(socket, 'flooding')
      this.sockets.close(socket, 'flooding')
    } else if (wantsPass) this.ctx.waitUntil(this.#renewPass(socket, owner))
    else if (frame?.kind !== 'ack') {
      const code = isTooLarge ? 'too-large' : frame === undefined ? 'malformed' : 'unexpected'
      this.#drops.count(code)
      this.sockets.noteDropped(socket, code)
      sendTo(socket, encode({ kind: 'refusal', code, refusedType: bytes[0] ?? 0, retryAfterMs: 0 }))
    }
  }

  override async alarm(): Promise<void> {
    this.#alarm.rang()
    this.sockets.closeExpired()
    this.#receive({ kind: 'wake' })
    // A mailbox with envelopes has another alarm.
    if (!this.#owner.opened || this.#machine.wakeAtMs !== undefined) return
    await this.#expiry.check(this.sockets.all.size > 0 || this.#verifying > 0, () => {
      this.#made = undefined
      return this.#tables.deleteAll()
    })
  }

  // ---- calls of the Worker and of other mailboxes --------------------------------------------

  async put(audience: Uint8Array, bytes: Uint8Array, address?: string, payer?: Payer): Promise<PutResult> {
    const request = tryDecodePutRequest(bytes)
    if (request === undefined) return refused('malformed')
    if (!this.#owner.opened) return refused('no-such-mailbox')
    if (this.#verifying >= VERIFYING_MAX) return refused('rate-limited', BUSY_RETRY_MS)
    const { priority, ttlS, envelope } = request
    const featureRows =
      priority !== 'low' && this.#isOwnerAway ? this.rowsOfFeatures(MAILBOX_EVENT.mailWaits) : 0
    const cost = envelopeCost(envelope.length, ttlS * 1_000, featureRows)
    this.#verifying++
    const proven = await this.#proofs
      .verify(request, audience, address, this.#owner.access())
      .then(async (verdict) => {
        if (typeof verdict !== 'string') await this.#budget.pay(payer, cost)
        return verdict
      })
      .finally(() => this.#verifying--)
    if (typeof proven === 'string') {
      this.#machine.tally.noteRefused(proven)
      this.#reporter.changed(payer)
      return refused(proven)
    }
    this.sockets.closeExpired()
    this.#storeError = undefined
    const outcome = await new Promise<PutOutcome>((origin) => {
      this.#receive({ kind: 'puts', puts: [{ ...proven, origin, priority, ttlMs: ttlS * 1_000, envelope }] })
    })
    if (!outcome.ok || outcome.known) {
      this.#budget.refund(payer, cost)
      this.#reporter.changed(payer)
    }
    if (!outcome.ok && quotaProblemOf(this.#storeError) !== undefined) throw this.#storeError
    if (outcome.ok && !outcome.known && priority !== 'low' && this.#isOwnerAway)
      this.notifyFeatures(MAILBOX_EVENT.mailWaits)
    return { outcome, id: proven.id }
  }

  page(cursor: Uint8Array | undefined, limit: number, payer?: Payer): Page | undefined {
    if (this.#owner.opened) this.#expiry.noteVisit(this.#budget, payer)
    const page = this.#machine.page(cursor, limit, Date.now())
    this.#reportChanges()
    return page
  }

  /** Returns how many existed, or undefined if the storage failed. */
  deleteEnvelopes(ids: readonly Uint8Array[]): number | undefined {
    const storedBytes = () => this.#machine.stats(Date.now()).bytes
    const before = storedBytes()
    const taken = this.#receive({ kind: 'ack', ids })
    const freed = before - storedBytes()
    if (freed >= RELEASED_BYTES_MIN) this.ctx.waitUntil(this.#budget.release(freed))
    return taken
  }

  /** The Worker has checked the signature. Publishing the same keys again changes nothing. */
  async publish(publication: Uint8Array, payer?: Payer): Promise<number> {
    await this.#open(payer)
    if (isRepeated(this.#owner, publication)) return this.#owner.oneTimeLeft
    const { kv } = this.ctx.storage
    const paidBytes = kv.get<number>(PAID_PREKEYS_KEY) ?? 0
    const cost = publicationCost(publication.length, paidBytes)
    await this.#budget.pay(payer, cost)
    if (payer !== undefined && cost.bytes > 0) kv.put(PAID_PREKEYS_KEY, paidBytes + cost.bytes)
    return this.#prekeys.publish(publication)
  }

  opened(): boolean {
    return this.#owner.opened
  }

  draw(request: PrekeyDraw) {
    return this.#owner.opened ? this.#prekeys.draw(request) : undefined
  }

  /** Repeating the rules is free, so a request that also reads mail does not need a budget. */
  async setAccess(rules: AccessRules, payer?: Payer): Promise<void> {
    await this.#open(payer)
    const textOf = ({ keys, strangers }: AccessRules) => `${strangers} ${keys}`
    if (textOf(rules) === textOf(this.#owner.access())) return
    await this.#budget.pay(payer, ownerCost(1))
    this.#owner.setAccess(rules)
  }

  devices() {
    return this.#owner.opened ? storedDevices(this.ctx.storage) : []
  }

  async addDevice(id: string, payer?: Payer) {
    await this.#open(payer)
    const devices = storedDevices(this.ctx.storage)
    const slot = devices.findIndex((device) => device.id === id)
    if (slot < 0) await this.#budget.pay(payer, NEW_DEVICE_COST)
    else {
      // A known device must be able to read its mail. If it cannot pay, its visit is not noted.
      const isDue = Date.now() - (devices[slot]?.seenAtMs ?? 0) >= SEEN_PRECISION_MS
      const isPaid = isDue && (await this.#budget.tryToPay(payer, ownerCost(1)))
      if (!isPaid) return { slot, hasEvicted: false }
    }
    return storeDevice(this.ctx.storage, id, Date.now())
  }

  /** Another device of the owner takes over this mailbox. */
  deletePrekeys(): void {
    this.#owner.deletePrekeys()
    this.notifyFeatures(MAILBOX_EVENT.deviceReplaced)
  }

  /** Called by the health route and by tests. Writes nothing. */
  probe() {
    return {
      opened: this.#owner.opened,
      sockets: this.sockets.all.size,
      storeFailures: this.#storeFailures,
      drops: this.#drops.all(),
    }
  }

  // ---- internal ------------------------------------------------------------------------------

  /** Made at first use, because many calls do not need it. */
  get #machine(): MailboxMachine<Answer> {
    if (this.#made !== undefined) return this.#made
    const store = new SqliteEnvelopeStore(this.#tables)
    this.#made = new MailboxMachine(store, configOf(this.env), randomIncarnation())
    for (const { state } of this.sockets.all.values()) this.#receive({ kind: 'resumed', state })
    return this.#made
  }

  /** The close event of an older socket may arrive after the owner has come back, if the object slept in between. */
  #ownerLeft(payer: Payer): void {
    if (this.sockets.all.size > 0) return
    this.#expiry.noteVisit(this.#budget, payer)
    if (this.#made !== undefined) this.#receive({ kind: 'ownerGone' })
  }

  /** The socket of a page that a phone has frozen stays open, but its pings stop. */
  get #isOwnerAway(): boolean {
    const [socket] = this.sockets.all.keys()
    return socket === undefined || this.sockets.isSilent(socket, Date.now())
  }

  async #renewPass(socket: WebSocket, { grant }: OwnerState): Promise<void> {
    if (this.#place !== undefined && this.sockets.areCurrent)
      sendTo(socket, await this.#renewal.answer(this.#place.id, grant))
  }

  /** The owner's window bounds the unread bytes. */
  #sendToOwner(frames: readonly Uint8Array[]): void {
    this.sockets.closeExpired()
    for (const message of messagesOf(frames))
      for (const socket of this.sockets.all.keys()) sendTo(socket, message)
  }

  /** Returns how many envelopes were deleted, if the input did that. */
  #receive(input: MailboxInput<Answer>): number | undefined {
    let taken: number | undefined
    const frames: Uint8Array[] = []
    for (const effect of this.#machine.receive(input, Date.now())) {
      if (effect.kind === 'taken') taken = effect.envelopes
      else if (effect.kind === 'answer') effect.to(effect.outcome)
      else if (effect.kind === 'storeFailed') {
        this.#storeFailures++
        this.#storeError = effect.error
      } else if (effect.kind === 'push')
        frames.push(encodeMail({ ...effect.stored, kind: 'envelope', cursor: effect.cursor }))
      else
        for (const [socket, owner] of this.sockets.all) {
          owner.state = effect.state
          this.sockets.save(socket)
        }
    }
    this.#sendToOwner(frames)
    this.#alarm.noLaterThan(this.#machine.wakeAtMs)
    // A connected owner soon acknowledges what it is sent, and one report then covers all of that.
    const awaitsAck = (input.kind === 'puts' || input.kind === 'hello') && this.sockets.all.size > 0
    if (!awaitsAck) this.#reportChanges()
    return taken
  }

  /** Reports envelopes that were stored or deleted. Their cost includes these reports. */
  #reportChanges(): void {
    const { events } = this.#machine.tally
    if (events !== this.#reportedEvents) this.#reporter.changed(undefined)
    this.#reportedEvents = events
  }

  #gauges() {
    if (!this.#owner.opened) return undefined
    return mailboxGauges(this.#machine.tally.all(), this.#machine.stats(Date.now()))
  }

  /** Creates the mailbox if necessary. Only that costs something. */
  async #open(payer: Payer): Promise<void> {
    if (!this.#owner.opened) {
      // The requests of a first visit arrive together, and share one payment.
      this.#payingToOpen ??= this.#budget.pay(payer, NEW_MAILBOX_COST)
      await this.#payingToOpen.finally(() => {
        this.#payingToOpen = undefined
      })
    }
    this.#expiry.noteVisit(this.#budget, payer)
    if (this.#owner.opened) return
    this.#owner.open()
    this.#reporter.changed(undefined)
  }
}

function refused(reason: MailRefusal, retryAfterMs = 0): PutResult {
  return { outcome: { ok: false, reason, retryAfterMs }, id: undefined }
}

function randomIncarnation(): number {
  const [high, low] = crypto.getRandomValues(new Uint32Array(2)) as unknown as [number, number]
  return (high * 2 ** 32 + low) % SEQ_LIMIT
}
