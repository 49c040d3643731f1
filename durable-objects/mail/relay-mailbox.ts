// The Durable Object of one mailbox. It stores *envelopes* (encrypted messages) until its *owner*,
// one device of an identity, acknowledges them over a WebSocket. It also hands out the owner's
// *prekeys*, the public keys with which a sender starts an encrypted session. The mailbox of an
// identity's first device also stores the *roster*, the list of all its devices.
//
// This class accepts the owner's socket and the Worker's RPC calls, and passes them on to the parts
// in this folder. A call's `payer` is the address or user whose storage budget it is charged to.
//
// Cloudflare's output gate holds back responses until earlier writes are durable, so an envelope is
// on disk by the time that its sender is told so.

import type { PassSecrets } from '../../protocol/core/admission/pass-secret.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import type { Rate } from '../../protocol/core/base/token-bucket.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { Budget, type Payer } from '../../protocol/core/edge/budget/budget.ts'
import type { ServiceEnv } from '../../protocol/core/edge/service-object.ts'
import {
  KEEP_ALIVE_MS,
  TOKEN_COST,
  TOKENS_BURST,
  TOKENS_PER_SECOND,
} from '../../protocol/core/room/server/limits.ts'
import { packMessages } from '../../protocol/core/wire/batch.ts'
import { FRAME, WIRE_VERSION } from '../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../protocol/core/wire/frames.ts'
import {
  NEW_DEVICE_COST,
  NEW_MAILBOX_COST,
  ownerCost,
  publicationCost,
} from '../../protocol/mail/cost.ts'
import { readHead, splitPublication } from '../../protocol/mail/crypto/prekey-publication.ts'
import {
  ANNOUNCEMENTS_HEADER,
  encodeMail,
  HELLO_HEADER,
  tryDecodeHello,
  tryDecodeMail,
  tryDecodePutRequest,
  trySplitPutBatch,
} from '../../protocol/mail/frames.ts'
import type {
  DeviceRemoval,
  DeviceRequest,
  Enrolment,
} from '../../protocol/mail/mailbox/device-roster.ts'
import { type MailboxAddress, parseMailboxName } from '../../protocol/mail/mailbox/devices.ts'
import { MAILBOX_FRAME_BYTES_MAX, MAILBOX_PREKEYS_LOW } from '../../protocol/mail/mailbox/limits.ts'
import { PrekeyDispenser } from '../../protocol/mail/mailbox/prekey-dispenser.ts'
import { refused } from '../../protocol/mail/mailbox/put-limits.ts'
import type {
  AccessRules,
  Page,
  PrekeyDraw,
  Put,
  PutOrigin,
  PutResult,
} from '../../protocol/mail/mailbox/types.ts'
import type { Subscription } from '../../protocol/mail/push.ts'
import { Alarm } from '../core/alarm.ts'
import type { Refusal } from '../core/feature.ts'
import { LeasedSockets } from '../core/leased-sockets.ts'
import { logFailure } from '../core/log-failure.ts'
import { type MetricsEnv, MetricsReporter } from '../core/metrics-reporter.ts'
import { renewedPassFrame } from '../core/pass-renewal.ts'
import { SocketObject } from '../core/socket-object.ts'
import type { SocketSettings } from '../core/sockets.ts'
import { BAD_REQUEST, BUSY, type Upgrade } from '../core/upgrade.ts'
import { sendTo } from '../core/websocket.ts'
import { DeviceRegistry } from './device-registry.ts'
import { EnvelopeQueue, type OwnerState } from './envelope-queue.ts'
import { MailboxExpiry, type MailboxNamespace } from './lifecycle.ts'
import { ProofVerifier } from './proof-verifier.ts'
import { Pusher, type PushSettings } from './push.ts'
import { mailboxTables, SqliteOwnerStore } from './sqlite-store.ts'

interface MailboxEnv extends PushSettings, MetricsEnv, PassSecrets, SocketSettings, ServiceEnv {
  readonly MAILBOXES: MailboxNamespace
}

/**
 * The rate limit for the owner's frames, which is the same as in a room. It does not apply to
 * acknowledgements that delete an envelope. A socket that exceeds the limit is closed with
 * `flooding`.
 */
const OWNER_RATE: Rate = { perSecond: TOKENS_PER_SECOND, burst: TOKENS_BURST }
/**
 * Maximum number of batches being verified at once. Their envelopes can take 64 MiB, half of an
 * isolate's memory. Further batches are refused as `rate-limited`.
 */
const BATCHES_IN_FLIGHT_MAX = 256
const BUSY_RETRY_MS = 250

const STORAGE_KEYS = {
  /** How many bytes of prekeys have already been charged to the owner's budget. */
  paidPrekeyBytes: 'paidPrekeyBytes',
  /** Set if the user has replaced the identity to which this mailbox belongs. */
  isReplaced: 'isReplaced',
  /** The enrolment time of the last device for which the mailbox was cleared. */
  clearedFor: 'clearedFor',
}

type OwnerRequest =
  | { readonly kind: 'ack'; readonly ids: readonly Uint8Array[] }
  /** The owner wants a new *pass*, the credential that proves its peer id. */
  | { readonly kind: 'renewPass' }
  | { readonly kind: 'invalid'; readonly code: 'too-large' | 'malformed' | 'unexpected' }

export class RelayMailbox extends SocketObject<MailboxEnv> {
  protected readonly className = 'RelayMailbox'
  /** Holds at most one socket, which is the owner's. */
  protected readonly sockets: LeasedSockets<OwnerState>
  readonly #mailbox: MailboxAddress | undefined
  readonly #tables = mailboxTables(this.ctx.storage)
  readonly #expiry: MailboxExpiry
  readonly #ownerStore = new SqliteOwnerStore(this.#tables, this.ctx.storage.kv)
  readonly #alarm = new Alarm(this.ctx, { mayBePending: this.#tables.read() !== undefined })
  readonly #registry = new DeviceRegistry(this.ctx.storage)
  readonly #proofs: ProofVerifier
  readonly #prekeys = new PrekeyDispenser(this.#ownerStore)
  readonly #reporter: MetricsReporter
  readonly #budget = new Budget(this.env, Date.now, logFailure)
  readonly #pusher = new Pusher(this.ctx, this.env)
  readonly #envelopes: EnvelopeQueue
  #payingToCreate: Promise<void> | undefined
  /** The number of batches that are being verified or stored. */
  #batchesInFlight = 0

  constructor(ctx: DurableObjectState, env: MailboxEnv) {
    super(ctx, env)
    this.#mailbox = parseMailboxName(ctx.id.name)
    this.sockets = new LeasedSockets(ctx, env, {
      binding: 'MAILBOXES',
      version: 1,
      silenceMs: 3 * KEEP_ALIVE_MS,
      onClose: (socket) => this.#onOwnerLeft(this.sockets.tagsOf(socket).payer),
    })

    const source = {
      kind: 'mailbox',
      network: this.#mailbox?.network ?? '',
      name: ctx.id.name ?? '',
    } as const

    this.#reporter = new MetricsReporter(env, source, () => ({
      gauges: this.#ownerStore.opened ? this.#envelopes.gauges() : undefined,
    }))
    this.#expiry = new MailboxExpiry(ctx, this.#alarm, env.MAILBOXES, this.#reporter)
    this.#proofs = new ProofVerifier(env, this.#mailbox?.id ?? new Uint8Array(SIZES.hash))
    this.#envelopes = new EnvelopeQueue({
      ctx,
      env,
      tables: this.#tables,
      sockets: this.sockets,
      alarm: this.#alarm,
      budget: this.#budget,
      pusher: this.#pusher,
      reporter: this.#reporter,
      isOwnerOffline: () => this.isOwnerOffline(),
      sendToOwner: (frames) => this.#sendToOwner(frames),
    })
  }

  // ---- the owner's socket -----------------------------------------------------------------------
  // The owner gets envelopes pushed over a WebSocket, and acknowledges them there.

  protected async accept(upgrade: Upgrade): Promise<Refusal | undefined> {
    const hello = tryDecodeHello(upgrade.headers.get(HELLO_HEADER) ?? '')
    if (this.#mailbox === undefined || hello === undefined) {
      return BAD_REQUEST
    }

    await this.#createIfMissing(upgrade.caller.payer)

    if (!this.sockets.tryAdmit(upgrade.caller)) {
      return BUSY
    }

    // A mailbox has one connection, so the newest replaces any other.
    for (const previous of this.sockets.all.keys()) {
      this.sockets.close(previous, 'superseded')
    }

    // This loads the queue, which must happen before the new socket is added. On loading, it
    // resumes every open socket as if that socket had survived hibernation.
    const stored = this.#envelopes.stats().envelopes
    this.sockets.add(upgrade, { state: new Uint8Array() }, { leaseId: 'owner' })
    this.#sendToOwner(this.#openingFrames(upgrade, stored))

    this.#pusher.endQuietPeriod()
    this.#envelopes.attachOwner(hello, hello.cursor)
    return undefined
  }

  /** Returns the frames with which each connection begins. */
  #openingFrames(upgrade: Upgrade, stored: number): Uint8Array[] {
    const ready = encodeMail({
      kind: 'ready',
      version: WIRE_VERSION,
      keepAliveMs: KEEP_ALIVE_MS,
      stored,
      oneTimeLeft: this.#ownerStore.oneTimeLeft,
    })
    const frames: Uint8Array[] = [ready]

    const head = this.#ownerStore.prekeyHead()
    const publicKey = head && readHead(head)?.publicKey
    if (publicKey !== undefined) {
      frames.push(encodeMail({ kind: 'signedPrekey', publicKey }))
    }

    const announcements = upgrade.headers.get(ANNOUNCEMENTS_HEADER)?.match(/[^,]+/g) ?? []
    return [...frames, ...announcements.flatMap((text) => fromBase64url(text) ?? [])]
  }

  override webSocketMessage(socket: WebSocket, message: ArrayBuffer | string): void {
    this.sockets.closeExpired()

    if (this.sockets.getState(socket) === undefined) {
      return
    }

    this.sockets.bans.noteActive(socket)

    const bytes = typeof message === 'string' ? new Uint8Array() : new Uint8Array(message)
    const request = readOwnerRequest(bytes)

    // Acknowledgements that delete an envelope are not rate limited, because the limits on senders
    // already bound the number of envelopes.
    const deletedCount = request.kind === 'ack' ? (this.deleteEnvelopes(request.ids) ?? 0) : 0
    if (deletedCount > 0) {
      return
    }

    const tokens = request.kind === 'renewPass' ? TOKEN_COST.pass : TOKEN_COST.message
    if (!this.sockets.spend(socket, OWNER_RATE, tokens)) {
      this.sockets.bans.noteDropped(socket, 'flooding')
      this.sockets.close(socket, 'flooding')
      return
    }

    if (request.kind === 'renewPass') {
      this.ctx.waitUntil(this.#renewPass(socket))
    } else if (request.kind === 'invalid') {
      const { code } = request
      this.sockets.bans.noteDropped(socket, code)
      sendTo(socket, encode({ kind: 'refusal', code, refusedType: bytes[0] ?? 0, retryAfterMs: 0 }))
    }
  }

  override async alarm(): Promise<void> {
    this.#alarm.onFired()
    this.sockets.closeExpired()
    this.#envelopes.wake()

    // A mailbox that still has envelopes is not abandoned, and has an alarm set for their expiry.
    if (!this.#ownerStore.opened || this.#envelopes.needsAlarm()) {
      return
    }

    const isInUse = this.sockets.all.size > 0 || this.#batchesInFlight > 0
    await this.#expiry.check(isInUse, () => {
      this.#envelopes.unload()
      return this.#registry.preserveRemovals(() => this.#tables.deleteAll())
    })
  }

  // ---- envelopes (these and the following methods are called by RPC) ----------------------------

  /**
   * Stores a batch of envelopes in order. Each one is verified, limited and charged exactly as if
   * it had arrived alone.
   *
   * The batch ends at the first envelope that is not stored, so that later ones cannot overtake it,
   * and after one with a proof of work, which is costly to verify. The sender then sends the rest
   * again, so only a refusal of the first envelope has to be reported.
   */
  async put(batch: Uint8Array, origin: PutOrigin, payer: Payer): Promise<PutResult> {
    const { isBackend } = origin
    const requests = (trySplitPutBatch(batch) ?? []).map(tryDecodePutRequest)
    if (requests[0] === undefined) {
      return refused('malformed')
    }

    if (!this.acceptsMail()) {
      return refused('no-such-mailbox')
    }

    if (this.#batchesInFlight >= BATCHES_IN_FLIGHT_MAX) {
      return refused('rate-limited', BUSY_RETRY_MS)
    }

    this.#batchesInFlight++

    try {
      const rules = this.#ownerStore.access()
      const { puts, refusal } = await this.#proofs.verify(requests, origin, rules)

      if (refusal !== undefined) {
        this.#envelopes.countRefusal(refusal, payer)

        if (puts.length === 0) {
          return refused(refusal)
        }
      }

      // The application's server has no access key, but gets the limits of a sender with one.
      const asContact = (put: Put): Put => ({ ...put, sender: 'contact' })
      return await this.#envelopes.payAndStore(isBackend ? puts.map(asContact) : puts, payer)
    } finally {
      this.#batchesInFlight--
    }
  }

  /** Reads envelopes for an owner that uses HTTP. Returns undefined if the cursor is malformed. */
  page(cursor: Uint8Array | undefined, limit: number, payer?: Payer): Page | undefined {
    if (this.#ownerStore.opened) {
      this.#expiry.noteOwnerSeen(this.#budget, payer)
    }

    return this.#envelopes.page(cursor, limit)
  }

  /** Returns how many envelopes were deleted, or undefined if storage failed. */
  deleteEnvelopes(ids: readonly Uint8Array[]): number | undefined {
    return this.#envelopes.delete(ids)
  }

  // ---- prekeys and access -----------------------------------------------------------------------
  // What senders need in order to write: keys to encrypt to, and the rules for who may.

  /**
   * Stores prekeys whose signature the Worker has verified. Publishing the same keys again has no
   * effect.
   */
  async publish(publication: Uint8Array, payer?: Payer): Promise<number> {
    await this.#createIfMissing(payer)

    const parts = splitPublication(publication)
    if (parts === undefined) {
      throw new TypeError('the publication of prekeys is malformed')
    }

    if (this.#prekeys.isNewest(parts)) {
      return this.#ownerStore.oneTimeLeft
    }

    const { kv } = this.ctx.storage
    const paidBytes = kv.get<number>(STORAGE_KEYS.paidPrekeyBytes) ?? 0
    const cost = publicationCost(publication.length, paidBytes)
    await this.#budget.pay(payer, cost)

    if (payer !== undefined && cost.bytes > 0) {
      kv.put(STORAGE_KEYS.paidPrekeyBytes, paidBytes + cost.bytes)
    }

    this.#prekeys.publish(parts)
    return this.#ownerStore.oneTimeLeft
  }

  /** Hands a sender the prekeys for a new session, and warns the owner if few are left. */
  draw(request: PrekeyDraw) {
    if (!this.acceptsMail()) {
      return undefined
    }

    const result = this.#prekeys.draw(request, Date.now())
    const oneTimeLeft = this.#ownerStore.oneTimeLeft
    if (result.oneTime && oneTimeLeft <= MAILBOX_PREKEYS_LOW) {
      this.#sendToOwner([encodeMail({ kind: 'prekeysLeft', left: oneTimeLeft })])
    }

    return result
  }

  /**
   * Stores the access rules. Nothing is charged if the rules are unchanged, so that owners can
   * still connect and read mail when their budget is used up.
   */
  async setAccess(rules: AccessRules, payer?: Payer): Promise<void> {
    await this.#createIfMissing(payer)

    const serialize = ({ keys, strangers }: AccessRules) => `${strangers} ${keys}`
    if (serialize(rules) === serialize(this.#ownerStore.access())) {
      return
    }

    await this.#budget.pay(payer, ownerCost(1))
    this.#ownerStore.setAccess(rules)
  }

  // ---- devices ----------------------------------------------------------------------------------
  // The roster's methods are called on the first mailbox, and the others on a device's own.

  /**
   * Returns true if the mailbox exists for senders. Once a user has replaced their identity, the
   * old mailbox is reported as missing, which makes senders look the user up again.
   */
  acceptsMail(): boolean {
    return this.#ownerStore.opened && this.ctx.storage.kv.get(STORAGE_KEYS.isReplaced) === undefined
  }

  /**
   * An owner whose socket has gone silent counts as offline. When a phone freezes a page, its
   * socket stays open but stops pinging.
   */
  isOwnerOffline(): boolean {
    const [socket] = this.sockets.all.keys()
    return socket === undefined || this.sockets.isSilent(socket, Date.now())
  }

  roster() {
    return this.#registry.roster
  }

  devices() {
    return this.#ownerStore.opened ? this.roster().devices : []
  }

  /** Returns everything that senders are told about the identity. */
  listing() {
    return this.#registry.listing
  }

  /**
   * Records envelopes that a device could not decrypt, so that their senders start new sessions.
   */
  async noteUnreadable(ids: readonly string[], payer?: Payer): Promise<void> {
    if (this.#ownerStore.opened && (await this.#budget.tryToPay(payer, ownerCost(1)))) {
      this.#registry.addUnreadable(ids)
    }
  }

  /** Enrols a device, or updates when it was last seen. */
  async addDevice(request: DeviceRequest, payer?: Payer): Promise<Enrolment> {
    const preview = this.#registry.preview(request)
    if (preview.kind === 'refused') {
      return preview
    }

    await this.#createIfMissing(payer)

    if (preview.kind !== 'known') {
      await this.#budget.pay(payer, NEW_DEVICE_COST)
      return this.#registry.enrol(request)
    }

    // A known device must always be able to read its mail, so if its budget is used up we just skip
    // updating its last-seen time. We store a new login even then, because removing the device must
    // end its current login.
    const hasNewLogin =
      this.#registry.roster.devices[preview.slot]?.loggedInAtMs !== request.loggedInAtMs
    const isPaid = preview.needsWrite && (await this.#budget.tryToPay(payer, ownerCost(1)))
    return isPaid || hasNewLogin ? this.#registry.enrol(request) : preview
  }

  /** Opens the mailbox of a user who has never logged in, so that mail can wait in it. */
  async prepareForFirstDevice(): Promise<void> {
    await this.#createIfMissing(undefined)
    this.#registry.markSignedOut()
  }

  /** Returns the slot that the device had, if any. */
  removeDevice(removal: DeviceRemoval): number | undefined {
    return this.#ownerStore.opened ? this.#registry.remove(removal) : undefined
  }

  /** Passes a frame on to the owner, if it is connected. */
  announce(frame: Uint8Array): void {
    this.#sendToOwner([frame])
  }

  /**
   * Called when this mailbox's device has been removed or replaced. Closes its socket, and deletes
   * everything that was stored for it.
   */
  vacate(reason: 'device-removed' | 'identity-replaced' | 'superseded'): void {
    for (const socket of this.sockets.all.keys()) {
      this.sockets.close(socket, reason)
    }

    if (!this.#ownerStore.opened) {
      return
    }

    if (reason === 'identity-replaced') {
      this.ctx.storage.kv.put(STORAGE_KEYS.isReplaced, true)
    }

    this.deletePrekeys()
    this.#envelopes.deleteAll()
  }

  /**
   * Empties the mailbox for a new device that takes it over from another. The new device's
   * enrolment time is stored, so that a repeated call does not delete that device's own mail.
   */
  clearFor(enrolledAtMs: number): void {
    const { kv } = this.ctx.storage
    if ((kv.get<number>(STORAGE_KEYS.clearedFor) ?? 0) >= enrolledAtMs) {
      return
    }

    this.vacate('superseded')

    if (this.#ownerStore.opened) {
      kv.put(STORAGE_KEYS.clearedFor, enrolledAtMs)
    }
  }

  /** Records in the roster that `clearFor` has succeeded in this device's mailbox. */
  markCleared(device: string): void {
    this.#registry.markCleared(device)
  }

  /** Called when another of the owner's devices takes over this mailbox. */
  deletePrekeys(): void {
    this.#ownerStore.deletePrekeys()
    this.#pusher.deleteSubscription()
  }

  subscribe(subscription: Subscription | null): void {
    this.#pusher.subscribe(subscription)
  }

  /** Called by the health route and by tests. Writes nothing. */
  probe() {
    return {
      opened: this.#ownerStore.opened,
      sockets: this.sockets.all.size,
      storeFailures: this.#envelopes.storeFailures,
    }
  }

  // ---- internal ---------------------------------------------------------------------------------

  /**
   * Called when the owner's socket closes. After hibernation, an old socket's close event can
   * arrive when the owner has already reconnected, so we do nothing if a socket is still open.
   */
  #onOwnerLeft(payer: Payer): void {
    if (this.sockets.all.size > 0) {
      return
    }

    this.#expiry.noteOwnerSeen(this.#budget, payer)
    this.#envelopes.detachOwner()
  }

  async #renewPass(socket: WebSocket): Promise<void> {
    if (this.#mailbox !== undefined && this.sockets.wereAdmittedUnderOwnSettings) {
      sendTo(socket, await renewedPassFrame(this.env, this.#mailbox.network, this.#mailbox.id))
    }
  }

  /** No backpressure is needed here, because the flow control window bounds the unread bytes. */
  #sendToOwner(frames: readonly Uint8Array[]): void {
    this.sockets.closeExpired()
    for (const message of packMessages(frames)) {
      for (const socket of this.sockets.all.keys()) {
        sendTo(socket, message)
      }
    }
  }

  /** Creates the mailbox if it does not exist. Only the creation is charged to the payer. */
  async #createIfMissing(payer: Payer): Promise<void> {
    if (!this.#ownerStore.opened) {
      // A new owner's first requests arrive concurrently, and share a single charge for creating
      // the mailbox.
      this.#payingToCreate ??= this.#budget.pay(payer, NEW_MAILBOX_COST)
      await this.#payingToCreate.finally(() => {
        this.#payingToCreate = undefined
      })
    }

    this.#expiry.noteOwnerSeen(this.#budget, payer)

    if (this.#ownerStore.opened) {
      return
    }

    this.#ownerStore.open()
    this.#reporter.scheduleReport(undefined)
  }
}

function readOwnerRequest(bytes: Uint8Array): OwnerRequest {
  if (bytes.length > MAILBOX_FRAME_BYTES_MAX) {
    return { kind: 'invalid', code: 'too-large' }
  }

  if (bytes.length === 1 && bytes[0] === FRAME.passWanted) {
    return { kind: 'renewPass' }
  }

  const frame = tryDecodeMail(bytes)
  if (frame === undefined) {
    return { kind: 'invalid', code: 'malformed' }
  }

  return frame.kind === 'ack' ? frame : { kind: 'invalid', code: 'unexpected' }
}
