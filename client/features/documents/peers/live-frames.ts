// Sends and receives what does not wait for the log: the live edits and presence of the connected
// clients, and the same from tabs and from peers that are cut off (peer-sync.ts).
//
// A live frame takes the direct links if we have one to every other connected client. Otherwise the
// edge relays it, which costs one message however many receive it. Whenever somebody may have
// missed a frame, we *repeat* our presence and all edits that are not in the log yet.
//
// Losing any of it loses no edit, because every edit is also appended to the log. A writer keeps
// the edits that arrive here as pending, because its own may depend on them.

import { WireError } from '../../../../protocol/core/base/formats/bytes.ts'
import { encodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import { decode, encode } from '../../../../protocol/core/base/formats/codec.ts'
import { SerialQueue } from '../../../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import type { PeerId } from '../../../../protocol/core/identity/peer-id.ts'
import { type EpochKeys, presenceUse } from '../../../../protocol/features/documents/crypto/keys.ts'
import {
  type DocumentFrame,
  documentFrame,
  parseSender,
  RELAYED_PRESENCE,
  TIMED_PRESENCE,
} from '../../../../protocol/features/documents/frames.ts'
import { LIVE_BYTES_MAX, LIVE_PERIOD_MS } from '../../../../protocol/features/documents/limits.ts'
import {
  type Alarm,
  getExtensions,
  nowMs,
  oncePerMicrotask,
  setAlarm,
} from '../../../host/index.ts'
import type { LocalDocument } from '../local-document.ts'
import { mergeOldest } from '../storage/stored-copy.ts'
import { reportUncaught } from '../vault/local-vault.ts'
import type { Vault } from '../vault/vault.ts'
import { isWellFormed, mergeInHalves } from '../yjs.ts'
import type { DocumentPresence } from './presence.ts'

/** How long a newcomer waits for the others. One may be frozen, or have no presence to send. */
const ANSWER_WAIT_MS = 1_500

const LIVE_FRAMES = ['self', 'joined', 'left', 'muted', 'edit', 'presence']

type DirectSource = { readonly kind: 'peer' | 'tab' }

/** Where an update has come from. `edge` includes live edits that have taken a direct link. */
export type UpdateSource = 'local' | 'edge' | DirectSource

/** The tabs and linked peers, which we reach without the edge. peer-sync.ts describes the calls. */
export interface DirectPeers {
  readonly isActive: boolean
  findEveryoneDirect(): object | undefined
  trySendToEveryone(frame: {
    kind: 'edit' | 'presence'
    epoch: number
    sealed: Uint8Array
  }): boolean
  forwardUpdate(update: Uint8Array, source: UpdateSource): Promise<void>
  forwardPresence(seal: (keys: EpochKeys) => Promise<Uint8Array>): Promise<void>
  greetLinkedPeers(): void
  joinHiddenRoomIfShared(): void
  followAcl(): void
  close(): void
}

export class LiveFrames {
  readonly vault: Vault
  readonly local: LocalDocument
  readonly presence: DocumentPresence

  /** Set once the application has the document open, and we have its keys. */
  peers: DirectPeers | undefined

  /** The number of other clients that are connected to this document at the edge. */
  otherClientCount = 0

  /** True from the loss of the edge until we are back among its clients. */
  isCutOff = false

  /**
   * True while the edge would not relay our edits, so that we must not bypass it. This outlasts the
   * socket, which the edge may have closed for the same reason.
   */
  isMuted = false

  /**
   * The log lacks what people have just typed, so a document is not current until the others have
   * answered our first join with those edits, or we have given up on them.
   */
  hasHeardOthers = false

  /** Sends our presence soon. Call it whenever somebody may lack it. */
  readonly announce = throttle(LIVE_PERIOD_MS.presence, () =>
    this.#sendPresence(encodeCbor([this.presence.ownPresence], 'presence')),
  )

  readonly #unsentEdits: Uint8Array[] = []
  readonly #sendEditsSoon = throttle(LIVE_PERIOD_MS.edit, () =>
    this.#sendEdits(this.#unsentEdits.splice(0)),
  )

  // Encrypting and decrypting are asynchronous, so these keep the messages in order.
  readonly #outgoing = new SerialQueue()
  readonly #incoming = new SerialQueue()
  #isClosed = false

  /** The addresses of the clients that have sent us live edits. */
  readonly #writers = new Set<number | undefined>()

  /** True until the edge has relayed a presence of ours, with which it names us to a newcomer. */
  #needsIntroduction = true

  /** The addresses of the clients that have answered our first join. */
  readonly #answered = new Set<number>()
  #answerDeadline: Alarm | undefined

  /** What `reviewPath` and `#handleAclChange` have last seen. */
  #wasDirect = false
  #epoch: number

  constructor(vault: Vault, local: LocalDocument, presence: DocumentPresence) {
    const { host } = vault
    this.vault = vault
    this.local = local
    this.presence = presence
    this.#epoch = vault.members.acl.epoch

    vault.events.add('frame', (frame) => this.receive(frame))
    vault.events.add('edgeLost', () => this.#handleEdgeLoss())
    vault.events.add('aclChanged', () => this.#handleAclChange())

    presence.events.add('presence', this.announce)
    presence.isHidden = ({ id, userId }) => {
      const isImpostor = userId !== undefined && getExtensions(host).isImpostor?.(userId, id)
      return isImpostor || host.peers.isBlocked(id as PeerId)
    }
  }

  /** Tells the others that we have left. A link stays open, so linked peers would not notice. */
  async close(): Promise<void> {
    this.#sendPresence(NO_BYTES)
    this.presence.close()
    await this.#outgoing.settled()

    this.#isClosed = true
    this.#answerDeadline?.cancel()
    this.peers?.close()
  }

  /** Runs a task after the earlier ones of its queue, and reports its failure. */
  enqueue(queue: SerialQueue, task: () => unknown): void {
    if (!this.#isClosed) {
      queue
        .run(async () => task())
        .catch((error) => (error instanceof WireError ? this.#drop() : reportUncaught(error)))
    }
  }

  #drop(reason = 'malformed'): void {
    this.vault.host.report.dropped(reason)
  }

  // ---- sending ----------------------------------------------------------------------------------

  /** Sends an edit of the application's. Returns the time if the other clients will see it live. */
  shareEdit(update: Uint8Array): number | undefined {
    if (this.otherClientCount > 0) {
      this.#unsentEdits.push(update)
      this.#sendEditsSoon()
    }

    if (this.vault.status.writeAccess === 'allowed') {
      this.#forward(update, 'local')
    }

    return this.#findLiveTime(update)
  }

  /** Another writer can append an edit for us only if it has received it as a live frame. */
  #findLiveTime(update: Uint8Array): number | undefined {
    return this.otherClientCount > 0 && update.length <= LIVE_BYTES_MAX ? nowMs() : undefined
  }

  #forward(update: Uint8Array, source: UpdateSource): void {
    const { peers } = this
    if (peers?.isActive) {
      this.enqueue(this.#outgoing, () => peers.forwardUpdate(update, source))
    }
  }

  #sendEdits(updates: Uint8Array[]): void {
    const { vault } = this

    this.#sendLive('edit', async (keys) => {
      // A large edit reaches the others through the log.
      const update = mergeInHalves(updates)
      const maySend = update.length <= LIVE_BYTES_MAX && vault.status.writeAccess === 'allowed'

      return maySend ? keys.sealLive(update, vault.members.hasReaders) : undefined
    })
  }

  /** Every member may send a presence, so it needs only the key that all of them have. */
  #sendPresence(encoded: Uint8Array): void {
    const { self } = this.presence
    if (self === undefined) {
      return
    }

    const isAnswer = this.#needsIntroduction
    const timed = encode(TIMED_PRESENCE, { sentAtMs: nowMs(), isAnswer, encoded })
    const seal = (keys: EpochKeys) => keys.seal(presenceUse(self.id), timed)
    this.#sendLive('presence', seal)
    this.enqueue(this.#outgoing, () => this.peers?.forwardPresence(seal))
  }

  /** Sends nothing if we are alone, or if `seal` resolves to undefined. */
  #sendLive(kind: 'edit' | 'presence', seal: (keys: EpochKeys) => Promise<Uint8Array | undefined>) {
    if (this.otherClientCount === 0) {
      return
    }

    const isAnswer = this.#needsIntroduction

    this.enqueue(this.#outgoing, async () => {
      const { keys, acl } = this.vault.members
      const { epoch } = acl
      const sealed = keys && (await seal(keys))
      if (sealed === undefined) {
        return
      }

      const needsEdge = isAnswer || (kind === 'edit' && this.isMuted)
      if (!needsEdge && this.peers?.trySendToEveryone({ kind, epoch, sealed })) {
        return
      }

      this.vault.connection?.send(documentFrame(kind, 0, sealed))
      if (kind === 'presence' && isAnswer) {
        this.#needsIntroduction = false
      }
    })
  }

  /** Nobody can apply our later live edits without these, which may be another writer's. */
  readonly #repeat = oncePerMicrotask(() => {
    const unlogged = this.otherClientCount > 0 && mergeOldest(this.local.copy.pending)
    if (unlogged) {
      this.#sendEdits([unlogged])
    }

    // This comes last, because it tells a newcomer that our answer is complete.
    this.announce()
  })

  /** Call this when we may have gained or lost the direct link to a connected client. */
  reviewPath(): void {
    const isDirect = this.peers?.findEveryoneDirect() !== undefined
    if (isDirect === this.#wasDirect) {
      return
    }

    this.#wasDirect = isDirect
    this.vault.dispatch({ kind: 'pathChanged', isDirect })

    // A link that has failed may have taken our last frames with it.
    if (isDirect) {
      this.announce()
    } else {
      this.#repeat()
    }
  }

  #handleAclChange(): void {
    const { epoch } = this.vault.members.acl
    this.#unmuteIfCutOff()
    this.peers?.followAcl()
    this.announce()

    // The others drop the frames that were still on their way under the old keys.
    if (epoch !== this.#epoch) {
      this.#epoch = epoch
      this.#repeat()
    }
  }

  // ---- receiving --------------------------------------------------------------------------------

  /** Applies updates, and passes on what is new in them. Returns true if they may be new. */
  apply(updates: readonly Uint8Array[], source: UpdateSource): boolean {
    const { local } = this
    const forward = (update: Uint8Array) => this.#forward(update, source)

    return local.apply(updates, this.peers?.isActive && !local.hasDiverged ? forward : undefined)
  }

  /**
   * Applies an edit that is not in the log yet, and keeps it in case its author fails to append.
   */
  applyUnlogged(update: Uint8Array, source: 'edge' | DirectSource, mayBeOwn: boolean): void {
    const { local } = this
    const { machine, members } = this.vault
    if (local.isDamaged) {
      return
    }
    if (!isWellFormed(update)) {
      return this.#drop()
    }

    const from = source === 'edge' ? source : source.kind
    const adoptAtMs = machine.judgeUnloggedEdit(update, from, nowMs())
    if (adoptAtMs === undefined) {
      return this.#drop('over-window')
    }

    // Yjs repeats all earlier deletions in a peer's reply, so many updates bring nothing new.
    const mayBeNew = this.apply([update], source)
    const isWriter = members.role === 'write' || members.role === 'admin'

    if (mayBeNew && isWriter && !local.isDamaged) {
      const sentLiveAtMs = this.#findLiveTime(update)
      local.copy.addPending(update, { adoptAtMs, sentLiveAtMs, isUnrelated: !mayBeOwn })
    } else if (from === 'tab') {
      // We may have had this edit as somebody else's.
      local.copy.countAllAsOwnWork()
    }

    local.vault.onChange()
  }

  /** Applies a connected client's live edit, whichever path it has taken. */
  applyLive(update: Uint8Array, address: number | undefined, senderId: string | undefined): void {
    const mayBeOwnTab = senderId === undefined || senderId === this.presence.self?.id

    this.#writers.add(address)
    this.applyUnlogged(update, 'edge', mayBeOwnTab)
  }

  receive(frame: DocumentFrame): void {
    if (LIVE_FRAMES.includes(frame.kind)) {
      this.enqueue(this.#incoming, () => this.#receive(frame))
    }
  }

  async #receive({ kind, number, payload }: DocumentFrame): Promise<void> {
    const { presence } = this

    switch (kind) {
      // The edge says with which user and claims it introduces us. We do not believe another id.
      case 'self': {
        this.#unmuteIfCutOff()

        const { self } = presence
        const sender = parseSender(payload)
        if (self !== undefined && self.id === sender?.id) {
          presence.identify({
            ...self,
            userId: sender.userId ?? self.userId,
            claims: sender.claims,
          })
        }
        return
      }

      case 'joined':
        return this.#handleJoin(number)

      case 'left':
        return this.#handleLeave(number)

      case 'muted':
        this.isMuted = number !== 0
        return this.isMuted ? undefined : this.#repeat()

      case 'edit': {
        const update = await this.#decrypt((keys) => keys.openLive(payload))
        return this.applyLive(update, number, presence.findSender(number)?.id)
      }

      case 'presence': {
        const relayed = decode(RELAYED_PRESENCE, payload)
        const sender = presence.findSender(number, parseSender(relayed.sender))
        if (sender === undefined) {
          return this.#drop()
        }

        this.reviewPath()

        const use = presenceUse(sender.id)
        const timed = await this.#decrypt((keys) => keys.open(use, relayed.sealed))
        presence.receive(number, sender, timed, 'relay')

        if (!this.hasHeardOthers && decode(TIMED_PRESENCE, timed).isAnswer) {
          this.#answered.add(number)
          this.#reviewAnswers()
        }
      }
    }
  }

  /**
   * The sender may already use newer keys, from a part of the log that we are still reading. So
   * after a failure, we wait for that and try again.
   */
  async #decrypt(open: (keys: EpochKeys) => Promise<Uint8Array | undefined>): Promise<Uint8Array> {
    const { vault } = this
    const tryCurrentKeys = () => vault.members.keys && open(vault.members.keys)

    const plaintext = (await tryCurrentKeys()) ?? (await vault.idle().then(tryCurrentKeys))
    if (plaintext === undefined) {
      throw new WireError('bad-value')
    }

    return plaintext
  }

  // ---- who is connected -------------------------------------------------------------------------

  /** All clients get a `joined` frame when one connects. */
  async #handleJoin(otherClientCount: number): Promise<void> {
    const { vault } = this
    if (vault.members.keys === undefined) {
      await vault.idle()
    }

    this.#needsIntroduction = true
    this.#setOtherClientCount(otherClientCount)
    this.#setCutOff(false)
    this.#repeat()

    this.#answerDeadline ??= setAlarm(nowMs() + ANSWER_WAIT_MS, () => this.#stopAwaitingAnswers())
    this.#reviewAnswers()

    this.peers?.joinHiddenRoomIfShared()
    getExtensions(vault.host).onDocumentJoin?.(vault.id)
  }

  #handleLeave(address: number): void {
    this.presence.forgetRoute(address)
    this.#setOtherClientCount(Math.max(0, this.otherClientCount - 1))

    this.#answered.delete(address)
    this.#reviewAnswers()

    if (this.#writers.delete(address)) {
      this.vault.dispatch({ kind: 'writerLeft' })
    }
  }

  #reviewAnswers(): void {
    if (!this.hasHeardOthers && this.#answered.size >= this.otherClientCount) {
      this.#stopAwaitingAnswers()
    }
  }

  #stopAwaitingAnswers(): void {
    this.hasHeardOthers = true
    this.#answerDeadline?.cancel()
    this.vault.events.emit('status')
  }

  #handleEdgeLoss(): void {
    this.enqueue(this.#incoming, () => {
      this.#setOtherClientCount(0)
      this.presence.forgetAllSockets()
      this.#writers.clear()
      this.#setCutOff(true)
    })
  }

  /** What the edge has said about our last socket does not hold for a new socket or a new role. */
  #unmuteIfCutOff(): void {
    this.isMuted &&= !this.isCutOff
  }

  #setOtherClientCount(count: number): void {
    this.otherClientCount = count
    this.vault.dispatch({ kind: 'othersChanged', count })
    this.reviewPath()
  }

  #setCutOff(isCutOff: boolean): void {
    if (this.isCutOff !== isCutOff) {
      this.isCutOff = isCutOff
      this.peers?.greetLinkedPeers()
    }
  }
}

/**
 * Runs the first call at once, and combines further calls within the period into one at its end.
 */
function throttle(periodMs: number, run: () => void): () => void {
  let nextAtMs = 0
  let isWaiting = false

  const runNow = () => {
    isWaiting = false
    nextAtMs = nowMs() + periodMs
    run()
  }

  return () => {
    if (isWaiting) {
      return
    }

    isWaiting = true
    if (nowMs() >= nextAtMs) {
      runNow()
    } else {
      setAlarm(nextAtMs, runNow)
    }
  }
}
