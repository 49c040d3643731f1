// The Durable Object of one *agreement*: a log of decisions that a group of peers, its *members*,
// make by voting. Each decision begins as a proposal, and the first proposal *founds* the
// agreement. stored-log.ts verifies and stores the log. This class passes the peers' frames to it
// one at a time, and sends its output through frame-pacer.ts.
//
// Each room with an agreement has one such object. When the members decide to ban someone,
// ban-forwarder.ts passes the ban on to that room. The network as a whole has an agreement too,
// whose members network-members.ts chooses from the peers that are connected.

import { encode } from '../../../protocol/core/base/formats/basic-codecs.ts'
import { networkOfRoom, roomObjectName } from '../../../protocol/core/base/names.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { KIB, MIB, NO_BYTES } from '../../../protocol/core/base/units.ts'
import { fromStoredPayer, withPurpose } from '../../../protocol/core/edge/allowance/payer.ts'
import { type Charge, PaymentDue } from '../../../protocol/core/edge/allowance/payments.ts'
import { findQuotaProblem } from '../../../protocol/core/edge/allowance/quota.ts'
import { findBlamedService, type ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { fixedLimits } from '../../../protocol/core/edge/settings/fixed-limits.ts'
import type { RawValuesOf } from '../../../protocol/core/edge/settings/setting-types.ts'
import { isAllowance } from '../../../protocol/core/edge/verdict.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import { isConsensusWrite, NEW_AGREEMENT_COST } from '../../../protocol/features/agreement/cost.ts'
import { encodeMessage, isSync } from '../../../protocol/features/agreement/crypto/wire.ts'
import { EDGE_FRAME, encodeBatch } from '../../../protocol/features/agreement/edge-frames.ts'
import {
  AGREEMENT_FRAME_BYTES_MAX,
  AGREEMENT_PING_MS,
  AGREEMENT_UNREAD_BYTES_MAX,
} from '../../../protocol/features/agreement/limits.ts'
import {
  AGREEMENT_LOG_LIMITS,
  type AGREEMENT_SETTINGS,
  NETWORK_ROOM,
} from '../../../protocol/features/agreement/settings.ts'
import type { SignedProposal } from '../../../protocol/features/agreement/types.ts'
import { Alarm } from '../../core/alarm.ts'
import type { Refusal } from '../../core/feature.ts'
import { logFailure } from '../../core/log-failure.ts'
import { createPayments } from '../../core/payments.ts'
import { reportQuotaRefusal } from '../../core/report-failure.ts'
import { LeasedSockets } from '../../core/sockets/leased-sockets.ts'
import { SocketObject } from '../../core/sockets/socket-object.ts'
import type { SocketSettings } from '../../core/sockets/sockets.ts'
import { BUSY, type Upgrade } from '../../core/sockets/upgrade.ts'
import { deleteEverything, markStored } from '../../core/storage-events.ts'
import { BanForwarder, type Rooms } from './ban-forwarder.ts'
import { FramePacer } from './frame-pacer.ts'
import { LogStore } from './log-store.ts'
import { type ConnectedPeer, NetworkMembers } from './network-members.ts'
import {
  identifyPeer,
  type PeerAttachment,
  PLEASE_RECONNECT,
  tryAdmitSocket,
} from './socket-admission.ts'
import { StoredLog } from './stored-log.ts'

/**
 * The rate limit on the bytes that a client sends or requests on one socket. A socket that exceeds
 * it is closed, and its client reconnects.
 */
const AGREEMENT_RATE = { perSecond: 2 * MIB, burst: 16 * MIB }
/** Each frame is charged this many extra bytes for the CPU time of verifying it. */
const FRAME_OVERHEAD_BYTES = 16 * KIB
/** A *pass* proves a peer's id. A welcome holds one only if the Worker has just issued it. */
const NO_NEW_PASS = ''

interface LogSettings extends RawValuesOf<typeof AGREEMENT_SETTINGS>, SocketSettings, ServiceEnv {
  readonly ROOMS: Rooms
}

export class AgreementLog extends SocketObject<LogSettings> {
  protected readonly className = 'AgreementLog'
  readonly #name = this.ctx.id.name ?? ''
  readonly #limits = fixedLimits(AGREEMENT_LOG_LIMITS, this.env)
  readonly #alarm = new Alarm(this.ctx, { mayBePending: true })

  // The log and its members
  readonly #store = new LogStore(this.ctx.storage.kv, this.#limits.AGREEMENT_BYTES_MAX)
  /**
   * Opened by the first task that needs it. Its `ledger` is the agreement's current state, and is
   * undefined until the agreement is founded.
   */
  #log: StoredLog | undefined
  /** All work on the log runs as a *task* in this queue. */
  readonly #queue = new SerialQueue()
  /** Undefined in the agreement of a room, whose members choose their own successors. */
  readonly #networkMembers = isNetworkAgreement(this.#name)
    ? new NetworkMembers(this.ctx.storage.kv, this.#alarm, this.#limits.AGREEMENT_MEMBER_AGE_MS)
    : undefined

  // The peers' sockets
  protected readonly sockets = new LeasedSockets<PeerAttachment>(this.ctx, this.env, {
    binding: 'AGREEMENT_LOGS',
    version: 1,
    unreadMax: AGREEMENT_UNREAD_BYTES_MAX,
    // Browsers throttle timers in background tabs, so a client may ping only once a minute.
    silenceMs: 5 * AGREEMENT_PING_MS,
  })
  readonly #pacer = new FramePacer({
    findSource: (socket) => this.#findAddressOrPeer(socket),
    send: (socket, frame) => this.sockets.send(socket, frame),
    onOverflow: (socket) => this.sockets.close(socket, 'slow-reader'),
  })
  /** Keeps each socket's frames in order, even if one has to wait for its payment. */
  readonly #frameQueues = new WeakMap<WebSocket, SerialQueue>()
  /** The frames that `#enqueue` sends when the current task ends. */
  readonly #broadcasts: { frame: Uint8Array; to: readonly string[] | undefined }[] = []

  // The room and the ledger, which are in other objects
  readonly #bans = new BanForwarder(this.ctx, this.env.ROOMS, this.#alarm)
  readonly #payments = createPayments(this.env)

  /** Answers GET /health. */
  probe(): number {
    return this.sockets.all.size
  }

  // ---- events from the platform and the Worker --------------------------------------------------

  protected async accept(upgrade: Upgrade): Promise<Refusal | undefined> {
    // The first caller pays for the storage that a new agreement needs.
    if (this.#store.isEmpty) {
      await this.#payments.pay(fromStoredPayer(upgrade.caller), NEW_AGREEMENT_COST)
    }

    return this.#enqueue(async (log) => {
      const { attachment, newPass } = identifyPeer(upgrade)
      if (this.#isBanned(attachment)) {
        return { code: 'not-allowed', retryAfterMs: 0 }
      }

      if (!tryAdmitSocket(this.sockets, upgrade, attachment.peer, log)) {
        return BUSY
      }

      this.sockets.add(upgrade, attachment)
      this.#welcome(upgrade.socket, log, newPass)
      this.#networkMembers?.scheduleReview()

      return undefined
    })
  }

  protected onMessage(socket: WebSocket, message: ArrayBuffer | string): Promise<void> | undefined {
    if (typeof message === 'string') {
      this.sockets.close(socket, 'malformed')
      return
    }

    if (message.byteLength > AGREEMENT_FRAME_BYTES_MAX) {
      this.sockets.close(socket, 'too-large')
      return
    }

    const cost = FRAME_OVERHEAD_BYTES + message.byteLength
    if (!this.sockets.spendOrClose(socket, AGREEMENT_RATE, cost)) {
      return
    }

    const frames = this.#frameQueues.get(socket) ?? new SerialQueue()
    this.#frameQueues.set(socket, frames)

    const bytes = new Uint8Array(message)
    const handled = frames.run(() => this.#enqueueFrame(socket, bytes))
    return handled.catch((error) => {
      const quotaProblem = findQuotaProblem(error)

      if (findBlamedService(error) !== undefined) {
        logFailure('a write to an agreement could not be paid for', error)
        this.sockets.close(socket, PLEASE_RECONNECT)
      } else if (quotaProblem === undefined) {
        throw error
      } else if (isAllowance(quotaProblem) && isConsensusWrite(bytes)) {
        this.#reply(socket, encodeBatch([encodeMessage({ kind: 'unpaid' })]))
      } else {
        reportQuotaRefusal(this.env, error)
        this.sockets.close(socket, 'quota')
      }
    })
  }

  protected override async onAlarm(): Promise<void> {
    this.#alarm.onFired()

    if (this.#bans.hasUnsent()) {
      await this.#enqueue(() => this.#bans.forwardUnsent())
    }

    const networkMembers = this.#networkMembers
    if (this.sockets.all.size > 0 && networkMembers?.tryBeginReview()) {
      await this.#enqueue((log) => networkMembers.review(log, this.#listSenders()))
    }
  }

  /** Called by the Worker when an administrator erases the agreement. */
  erase(): Promise<void> {
    return this.#enqueue(async () => {
      // The room has its own copy of the bans, so we lift them there first.
      await this.#bans.liftAll()

      for (const socket of this.sockets.all.keys()) {
        this.sockets.close(socket, PLEASE_RECONNECT)
      }

      await deleteEverything(this.ctx.storage)
      this.#alarm.forget()
      this.#log = undefined
    })
  }

  // ---- the log ----------------------------------------------------------------------------------

  /**
   * Runs a task once the earlier ones have ended, and then sends what it has broadcast. Without the
   * queue, other events could change the log while a signature is being checked.
   */
  #enqueue<Result>(task: (log: StoredLog) => Promise<Result>): Promise<Result> {
    return this.#queue.run(async () => {
      try {
        const log = this.#log ?? (await this.#openLog())
        const result = await task(log)
        this.#sendBroadcasts()
        return result
      } catch (error) {
        // After a failure, memory may differ from storage, so the next task reloads the log.
        // It also sends any held broadcasts, which announce only what has been stored.
        if (!(error instanceof PaymentDue)) {
          this.#log = undefined
        }

        throw error
      }
    })
  }

  #transaction<Result>(work: () => Result): Result {
    const earlierCount = this.#broadcasts.length
    try {
      return this.ctx.storage.transactionSync(work)
    } catch (error) {
      this.#broadcasts.splice(earlierCount)
      throw error
    }
  }

  #enqueueFrame(socket: WebSocket, bytes: Uint8Array): Promise<void> {
    return this.#payments.runCharged((charge) =>
      this.#enqueue((log) => this.#receive(log, socket, bytes, charge)),
    )
  }

  #sendBroadcasts(): void {
    for (const { frame, to } of this.#broadcasts.splice(0)) {
      const recipients = [...this.sockets.all]
        .filter(([, { peer }]) => to === undefined || to.includes(peer))
        .map(([socket]) => socket)

      this.#pacer.add(frame, recipients)
    }
  }

  async #openLog(): Promise<StoredLog> {
    markStored(this.ctx.storage) // Opening a new log stores the edge's key.
    this.#log = await StoredLog.open({
      store: this.#store,
      name: this.#name,
      payments: this.#payments,
      broadcast: (frame, to) => this.#broadcasts.push({ frame, to }),
      onDecision: (proposal) => this.#applyBan(proposal),
      transaction: (work) => this.#transaction(work),
    })

    if (this.#log.ledger === undefined) {
      await this.#networkMembers?.createAgreement(this.#log)
    }

    // Rooms are not backed up, so after a restore the room may have lost its copy of the bans.
    await this.#bans.resendAll()
    return this.#log
  }

  async #receive(
    log: StoredLog,
    socket: WebSocket,
    bytes: Uint8Array,
    charge: Charge,
  ): Promise<void> {
    const peer = this.sockets.getState(socket)?.peer
    if (peer === undefined) {
      return
    }

    if (log.ledger === undefined) {
      return this.#receiveFounding(log, socket, peer, bytes, charge)
    }

    // Anything but a sync request needs the right to send. A read-only user can still be listed as
    // a member, in which case its client votes. We ignore the vote, but keep the socket.
    if (!isSync(bytes) && !this.#maySend(socket)) {
      return
    }

    // After a restart all peers ask for missed decisions at once, and the responses would not all
    // fit in memory. While the pacer is busy, we put off the request instead of building a reply.
    if (isSync(bytes) && this.#pacer.isBusy(socket)) {
      return this.#pacer.runWhenFree(socket, () => this.#enqueueFrame(socket, bytes))
    }

    const numberBefore = log.ledger.nextNumber
    const sender = fromStoredPayer(this.sockets.tagsOf(socket))
    const payer = isConsensusWrite(bytes) ? withPurpose(sender, 'consensus') : sender
    const outcome = await log.receive(peer, bytes, payer, charge)
    if (outcome.kind === 'invalid') {
      return this.sockets.close(socket, 'malformed')
    }

    if (outcome.kind === 'reply') {
      this.#reply(socket, outcome.frame)
    }

    // The decision may be a ban. It is broadcast only when this task ends, so the room gets the ban
    // before the members learn of it.
    const hasDecided = log.ledger.nextNumber > numberBefore
    if (hasDecided) {
      await this.#bans.forwardUnsent()
    }
  }

  /** Until the agreement is founded, the only valid frame is a founding proposal. */
  async #receiveFounding(
    log: StoredLog,
    socket: WebSocket,
    peer: string,
    bytes: Uint8Array,
    charge: Charge,
  ): Promise<void> {
    if (!this.#maySend(socket)) {
      return this.sockets.close(socket, 'not-allowed')
    }

    const payer = fromStoredPayer(this.sockets.tagsOf(socket))
    const isFounded = await log.receiveFounding(peer, bytes, payer, charge)
    if (!isFounded) {
      return this.sockets.close(socket, 'malformed')
    }

    for (const waiting of this.sockets.all.keys()) {
      this.#welcome(waiting, log, NO_NEW_PASS)
    }
  }

  // ---- sockets ----------------------------------------------------------------------------------

  /** Greets a client with the edge's id, and with the founding proposal if there is one. */
  #welcome(socket: WebSocket, { signer, ledger }: StoredLog, pass: string): void {
    const edge = signer.id
    const founding = ledger?.founding.bytes ?? NO_BYTES
    this.sockets.send(socket, encode(EDGE_FRAME, { kind: 'welcome', edge, pass, founding }))
  }

  /** A reply counts against the rate limit of the socket that asked for it. */
  #reply(socket: WebSocket, frame: Uint8Array): void {
    if (this.sockets.spendOrClose(socket, AGREEMENT_RATE, frame.length)) {
      this.#pacer.add(frame, [socket])
    }
  }

  #maySend(socket: WebSocket): boolean {
    const deniedRights = this.sockets.leaseOf(socket)?.denied ?? 0
    return (deniedRights & DENIED.send) === 0
  }

  /**
   * The pacer shares its memory among IP addresses, or among peers if it knows no address. Returns
   * undefined if the socket is closed.
   */
  #findAddressOrPeer(socket: WebSocket): string | undefined {
    const attachment = this.sockets.getState(socket)
    if (attachment === undefined) {
      return undefined
    }

    return this.sockets.tagsOf(socket).address ?? attachment.peer
  }

  /** Returns the peers that are still pinging, and have the right to send. */
  #listSenders(): ConnectedPeer[] {
    this.sockets.sweep()

    return [...this.sockets.all]
      .filter(([socket]) => this.#maySend(socket))
      .map(([socket, attachment]) => ({
        ...attachment,
        connectedForMs: Date.now() - (this.sockets.tagsOf(socket).openedAtMs ?? 0),
      }))
  }

  // ---- bans -------------------------------------------------------------------------------------

  /** If the decision is a ban, disconnects the banned peers and queues the ban for the room. */
  #applyBan({ key, value }: SignedProposal): void {
    if (!key.startsWith('ban/')) {
      return
    }

    this.#bans.queue(key, value)

    for (const [socket, attachment] of this.sockets.all) {
      if (this.#isBanned(attachment)) {
        this.sockets.close(socket, 'not-allowed')
      }
    }
  }

  #isBanned({ peer, userId }: PeerAttachment): boolean {
    return [peer, userId].some((name) => name !== undefined && this.#log?.ledger?.isBanned(name))
  }
}

function isNetworkAgreement(objectName: string): boolean {
  return objectName === roomObjectName(networkOfRoom(objectName), NETWORK_ROOM)
}
