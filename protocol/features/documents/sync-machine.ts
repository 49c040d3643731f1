// Decides everything about an open document's exchange with the edge: when to connect, which key to
// present, how to read the log, what to append and when, whether to compact, and whether this
// client may write at all. client/features/documents/vault/vault.ts is its host. README.md defines
// the terms.
//
// Verifying, decrypting and requests take time, so the machine hands them to its host as *jobs*. A
// *procedure* is a series of jobs, such as the reading of one page. It is written as a generator
// that yields each job and gets its result. Procedures wait in one queue, in the order of their
// causes. All writing happens in one procedure, the *turn*.
//
// Invariants
// 1. One job runs at a time, and procedures never interleave. So nothing is signed while a page is
//    half read.
// 2. A procedure ends with the connection on which it was queued.
// 3. We write only while we have read the whole log. A turn is queued only after the last one has
//    ended, and so behind all pages that came before the answers to that one. So no edit is
//    appended twice because its entry was still unread, and no flood of pages delays a turn for
//    ever.
// 4. Edits and checkpoints are appended only while `writeAccess` is `allowed`.
// 5. A `sync()` resolves only once its edits have been read back from the log, and everything that
//    the edge had at the time of the call has been read too.
// 6. A change of the ACL resolves only if an ACL that the edge has confirmed shows it.
// 7. Until the machine has ended, it has a socket or a time at which it opens one.

import { backoffMs } from '../../core/base/backoff.ts'
import { WaypostError } from '../../core/base/errors.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'
import { APPEND_DELAY_MS, AppendSchedule, isInNextEntry } from './append-schedule.ts'
import { type LogEntry, splitIntoRuns } from './entry.ts'
import {
  DENIALS,
  type Denial,
  type DocumentFrame,
  documentFrame,
  encodeReadFrame,
  type LogPage,
  parsePage,
} from './frames.ts'
import { CHECKPOINT_RETRY_MS, DOCUMENT_RETRY_MS, SINGLE_FRAME_EDIT_BYTES } from './limits.ts'
import {
  type DocumentProblem,
  problemError,
  type Refusal,
  refusedChangeError,
  SyncFailure,
  toWriteProblem,
  type WriteProblem,
} from './problems.ts'
import {
  type AclCall,
  type Answer,
  type ContentView,
  type Job,
  type LogRow,
  type MembersView,
  NO_CONTENT,
  type SyncCall,
  type SyncEffect,
  type SyncInput,
  type SyncJobs,
  type SyncOptions,
  type SyncStatus,
  type WriteAccess,
} from './sync-types.ts'

/** The pause before reconnecting, after a connection has been ended without a problem. */
const RECONNECT_DELAY_MS = 1_000

/** The pause after the first failed request for a group's key. It doubles with each failure. */
const KEY_RETRY_MS = 1_000

/** While the server keeps returning the key that the edge denies, we pause after this many. */
const KEY_REQUESTS_BETWEEN_PAUSES = 4

/**
 * The edge hibernates, so it looks for dead sockets only when a client asks it to sweep them. Once
 * a sweep could find something, some client of the document asks within about this time.
 */
const SWEEP_SPREAD_MS = 15_000

type Steps<Result = void> = Generator<Job, Result, unknown>

interface Procedure {
  readonly steps: Steps
  readonly kind: 'turn' | 'reading' | 'alone'
}

/** Hands a job to the host, and returns its result. */
function* run<Name extends keyof SyncJobs>(
  name: Name,
  ...args: Parameters<SyncJobs[Name]>
): Steps<Awaited<ReturnType<SyncJobs[Name]>>> {
  return (yield { name, args } as Job) as Awaited<ReturnType<SyncJobs[Name]>>
}

export class SyncMachine implements Machine<SyncInput, SyncEffect> {
  readonly #options: SyncOptions
  readonly #members: MembersView
  readonly #content: ContentView
  readonly #copy: ContentView['copy']
  readonly #schedule: AppendSchedule
  readonly #effects: SyncEffect[] = []
  #nowMs = 0
  #status: SyncStatus | undefined

  /** The first procedure is the one that is running. */
  #queue: Procedure[] = []

  /** The procedure whose job the host is doing. It may have left the queue since. */
  #working: Procedure | undefined

  // The connection

  /** `behind` follows `current` when the edge has more for us, such as a new checkpoint. */
  #phase: 'unsynced' | 'current' | 'behind' = 'unsynced'

  /** What has ended the last connection. It is cleared once a new one has read some content. */
  #failure: SyncFailure | undefined

  /** Set once we have stopped syncing for good, to the error for further calls. */
  #stopped: WaypostError | undefined

  #lossCount = 0
  #reconnectAtMs = NEVER
  #otherClientCount = 0
  #isEveryoneDirect = false
  #sweepAtMs = NEVER

  // Getting in

  #presentsInvitation = false

  /** Why the edge has denied each identity's key on this connection, in the order of our tries. */
  #denials: (Denial | undefined)[] = []

  /** How often we have asked for the group's key since we got a new one, or got in. */
  #keyRequestCount = 0

  #edgeAclVersion = 0
  #hasAclConflict = false

  // Writing

  #wantsTurn = false
  #isUrgent = false
  #appendAtMs = NEVER
  #writeProblem: WriteProblem | undefined
  #rotationResult: Answer
  readonly #aclCalls = new Set<AclCall>()

  /** For each call, whether the edge has answered a request that we sent after it. */
  readonly #syncCalls = new Map<SyncCall, boolean>()

  /** The seq of the checkpoint that we are about to replace, or that we are replacing. */
  #compaction: { readonly base: number; isUploading: boolean } | undefined
  #mayCompactAtMs = 0

  /** In a room's document, the highest schema that we accept, and whether we have seen more. */
  #toleratedSchema: number | undefined
  #hasSeenNewerSchema = false

  constructor(options: SyncOptions) {
    this.#options = options
    this.#members = options.members
    this.#content = options.content ?? NO_CONTENT
    this.#copy = this.#content.copy
    this.#schedule = new AppendSchedule(this.#copy.pending, options.random())
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(this.#reconnectAtMs, this.#appendAtMs, this.#sweepAtMs)
    return atMs === NEVER ? undefined : atMs
  }

  receive(input: SyncInput, nowMs: number): readonly SyncEffect[] {
    this.#nowMs = nowMs

    this.#handle(input)
    this.#advance()
    this.#scheduleAppend()
    this.#reportStatus()

    return this.#effects.splice(0)
  }

  #handle(input: SyncInput): void {
    switch (input.kind) {
      case 'connect':
        this.#connect()
        break

      case 'frame':
        this.#receiveFrame(input.frame)
        break

      case 'lost':
        this.#handleLoss(input.refusal)
        break

      case 'othersChanged':
        this.#otherClientCount = input.count
        this.#schedule.setOtherClientCount(input.count)
        this.#scheduleSweep()
        break

      case 'pathChanged':
        this.#isEveryoneDirect = input.isDirect
        break

      case 'writerLeft':
        this.#schedule.hastenAdoption(this.#nowMs)
        break

      case 'edited':
        if (this.#options.isOpenedByApplication && this.#options.device.store?.isPersistent) {
          this.#schedule.recordKeystroke(this.#nowMs)
        }
        break

      case 'changed':
        this.#handleChange()
        break

      case 'flush':
        this.#isUrgent = true
        this.#wantsTurn = true
        break

      // Our socket keeps its old rights until its lease is renewed. A new one has the new rights.
      case 'accessGained':
        if (this.#phase !== 'unsynced' && this.#writeProblem === 'read-only') {
          this.#interrupt(new SyncFailure(undefined, undefined, 0))
        }
        break

      case 'sync':
        this.#syncCalls.set(input.call, false)
        this.#wantsTurn = true
        break

      case 'changeAcl':
        this.#addAclCall(input.call)
        break

      case 'cancel':
        this.#syncCalls.delete(input.call as SyncCall)
        this.#aclCalls.delete(input.call as AclCall)
        break

      case 'runAlone':
        this.#queue.push({ kind: 'alone', steps: this.#runAlone(input.work) })
        break

      case 'jobDone':
      case 'jobFailed':
        this.#finishJob(input)
        break

      case 'checkpointEnded':
        this.#finishCompaction(input.result)
        break

      case 'close':
        this.#stop(new WaypostError('closed', 'this document is closed'))
        break

      case 'wake':
        this.#wake()
    }
  }

  #handleChange(): void {
    this.#schedule.setInMemory(this.#content.saved === 'memory', this.#nowMs)

    if (this.#options.device.isFrozen) {
      this.#stop(problemError('discarded'))
    }
  }

  #wake(): void {
    if (this.#reconnectAtMs <= this.#nowMs) {
      this.#connect()
    }

    if (this.#appendAtMs <= this.#nowMs) {
      this.#appendAtMs = NEVER
      this.#wantsTurn = true
    }

    if (this.#sweepAtMs <= this.#nowMs) {
      this.#sweep()
    }
  }

  // ---- running procedures -----------------------------------------------------------------------

  /** Runs procedures until one has to wait for a job. */
  #advance(): void {
    while (this.#working === undefined || this.#mayQueueTurn) {
      if (this.#mayQueueTurn) {
        this.#wantsTurn = false
        this.#queue.push({ kind: 'turn', steps: this.#takeTurn() })
      } else if (this.#queue[0] !== undefined) {
        this.#resume(this.#queue[0])
      } else {
        return
      }
    }
  }

  get #mayQueueTurn(): boolean {
    const isWanted = this.#wantsTurn && this.#phase === 'current'
    return isWanted && !this.#queue.some(({ kind }) => kind === 'turn')
  }

  #resume(procedure: Procedure, result?: unknown): void {
    try {
      const step = procedure.steps.next(result)
      if (step.done) {
        this.#queue.shift()
      } else {
        this.#working = procedure
        this.#effects.push({ kind: 'job', job: step.value })
      }
    } catch (error) {
      this.#fail(error)
    }
  }

  #finishJob(outcome: Extract<SyncInput, { kind: 'jobDone' | 'jobFailed' }>): void {
    const procedure = this.#working
    this.#working = undefined

    // Invariant 2: the procedure has left the queue if its connection has ended.
    if (procedure === undefined || procedure !== this.#queue[0]) {
      return
    }

    if (outcome.kind === 'jobDone') {
      this.#resume(procedure, outcome.result)
    } else {
      this.#fail(outcome.error)
    }
  }

  /** The running procedure has thrown, which ends its connection. */
  #fail(error: unknown): void {
    const failure = SyncFailure.from(error)
    if (failure.problem === 'internal') {
      this.#effects.push({ kind: 'report', error })
    }

    this.#queue.shift()
    this.#interrupt(failure)
  }

  *#runAlone(work: () => Promise<unknown>): Steps {
    const { acl, invitation } = this.#members
    const versionBefore = acl.version

    yield* run('runAlone', work)

    // The work may have brought ACL entries from a peer, or an invitation.
    if (acl.version !== versionBefore || this.#members.invitation !== invitation) {
      this.#wantsTurn = true
    }
  }

  // ---- connecting -------------------------------------------------------------------------------

  #connect(): void {
    this.#reconnectAtMs = NEVER
    if (this.#stopped === undefined) {
      this.#effects.push({ kind: 'connect' })
    }
  }

  #handleLoss(refusal: Refusal | undefined): void {
    this.#lossCount += 1

    if (refusal === undefined) {
      this.#forgetConnection()
    } else {
      this.#interrupt(new SyncFailure('refused', refusal))
    }
  }

  /** Closes the socket, and opens another one later unless the failure is permanent. */
  #interrupt(failure: SyncFailure): void {
    const { problem, refusal } = failure
    if (this.#stopped !== undefined) {
      return
    }

    // A used-up quota is reported as such, whichever step it has interrupted.
    this.#failure = refusal?.error.code === 'quota' ? new SyncFailure('quota', refusal) : failure

    if (isPermanent(failure)) {
      this.#stop(refusal?.error ?? problemError('removed'))
    } else {
      const usualWaitMs = problem === undefined ? RECONNECT_DELAY_MS : DOCUMENT_RETRY_MS
      this.#reconnectAtMs = this.#nowMs + (failure.waitMs ?? usualWaitMs)
      this.#effects.push({ kind: 'disconnect' })
      this.#forgetConnection()
    }
  }

  /** Ends syncing for good. The host ends the calls of `sync()` when it sees the status. */
  #stop(error: WaypostError): void {
    if (this.#stopped !== undefined) {
      return
    }

    this.#stopped = error
    this.#reconnectAtMs = NEVER
    this.#effects.push({ kind: 'disconnect' })
    this.#forgetConnection()

    for (const call of this.#aclCalls) {
      this.#settle(call, error)
    }
  }

  #forgetConnection(): void {
    this.#queue = this.#queue.filter(({ kind }) => kind === 'alone')
    this.#denials = []
    this.#compaction = undefined
    this.#loseEdge()

    // The next connection's token may allow the edits that were refused.
    if (this.#writeProblem === 'read-only') {
      this.#schedule.endPause()
    }
  }

  #loseEdge(): void {
    this.#phase = 'unsynced'
    this.#appendAtMs = NEVER
    this.#sweepAtMs = NEVER
    this.#effects.push({ kind: 'edgeLost' })
  }

  /** A client that answers on a direct link is alive, and says so there if it loses the edge. */
  #sweep(): void {
    if (!this.#isEveryoneDirect) {
      this.#effects.push({ kind: 'send', frame: documentFrame('sweep'), expectsPage: false })
    }

    this.#scheduleSweep()
  }

  /** Every client may ask for the next sweep, so the random delay grows with their number. */
  #scheduleSweep(pauseMs = SWEEP_SPREAD_MS / 2): void {
    const { isOpenedByApplication, random } = this.#options
    const spreadMs = SWEEP_SPREAD_MS * this.#otherClientCount
    const showsPeers = isOpenedByApplication && spreadMs > 0 && this.#stopped === undefined

    this.#sweepAtMs = showsPeers ? this.#nowMs + pauseMs + spreadMs * random() : NEVER
  }

  #receiveFrame(frame: DocumentFrame): void {
    if (frame.kind === 'denied') {
      this.#queue.push({ kind: 'reading', steps: this.#handleDenial(frame) })
    } else if (frame.kind === 'checkpointWanted') {
      this.#queueCompaction(frame.number)
    } else if (frame.kind === 'swept') {
      this.#scheduleSweep(frame.number)
    } else {
      // Once we have read everything, a further page means that somebody has appended an entry.
      if (this.#phase === 'current') {
        this.#schedule.recordNewEntry(this.#nowMs)
      }

      this.#queue.push({ kind: 'reading', steps: this.#readPage(frame.payload) })
    }
  }

  // ---- reading ----------------------------------------------------------------------------------

  /** Returns the frame that presents our key, and asks for what we lack. */
  readFrame(aclVersion = this.#members.acl.version): Uint8Array {
    const { self, invitation } = this.#members
    const { accessKey } = (this.#presentsInvitation && invitation) || this.#untriedKeys[0] || self
    const { position, checkpointSeq } = this.#copy
    const skipsLog = this.#options.content === undefined

    return encodeReadFrame({ ...position, accessKey, aclVersion, checkpointSeq, skipsLog })
  }

  #requestPage(aclVersion?: number): void {
    this.#effects.push({ kind: 'send', frame: this.readFrame(aclVersion), expectsPage: true })
  }

  #fallBehind(): void {
    if (this.#phase === 'current') {
      this.#phase = 'behind'
    }
  }

  /**
   * Reads the ACL, then our keys, and then the content. If a step needs more from the edge, it
   * requests another page, with which we start over.
   */
  *#readPage(payload: Uint8Array): Steps {
    const { acl } = this.#members
    const page = parsePage(payload)
    if (!page.isLast) {
      this.#fallBehind()
    }

    const progress = yield* run('readAcl', page)
    if (progress === 'conflict') {
      throw yield* this.#resolveConflict('unverified')
    }
    if (progress === 'incomplete') {
      return this.#requestPage()
    }

    this.#edgeAclVersion = page.aclVersion
    this.#schedule.setEpoch(acl.epoch)

    if (acl.isDeleted) {
      return yield* this.#handleDeletion()
    }

    // An entry can travel without its envelopes. If the edge has some that we lack, we read again.
    const hasSameEntries = page.aclVersion === acl.version
    if (hasSameEntries && page.envelopesCompleteUpTo > acl.envelopesCompleteUpTo) {
      return this.#requestPage(acl.envelopesCompleteUpTo)
    }

    if (!(yield* this.#obtainKeys())) {
      return this.#requestPage()
    }

    yield* this.#readContent(page)

    if (page.isLast) {
      yield* this.#finishReading(page)
    } else {
      this.#requestPage()
    }
  }

  *#readContent(page: LogPage): Steps {
    // The removal of a member has voided edits that we had accepted, so we start over.
    const isVoided = ({ update, source }: LogRow) =>
      update.length > 0 && this.#members.acl.isVoid(source)
    if (this.#copy.rows.some(isVoided)) {
      yield* run('forgetLog')
      throw new SyncFailure()
    }

    const omittedBytes = yield* run('readContent', page)
    this.#failure = undefined

    // A checkpoint may have freed the space for an entry that the edge had refused.
    if (page.checkpoint.length > 0) {
      this.#schedule.endPause()
    }

    // We append again whatever the checkpoint has left out, but only so much per day.
    if (omittedBytes > 0) {
      this.#schedule.recordOmission(omittedBytes, this.#nowMs)
    }

    // Another writer may have appended the edits that the edge had refused.
    if (![...this.#copy.pending].some(isInNextEntry)) {
      this.#writeProblem = undefined
    }
  }

  /** Gives the edge what it lacks of our ACL. After that, we may write. */
  *#finishReading(page: LogPage): Steps {
    const { acl, group } = this.#members

    if (group !== undefined) {
      this.#noteSchemasInRoomLog()
    }

    // The edge answers new entries with another page, which brings us back here.
    if (page.aclVersion < acl.version) {
      return yield* this.#uploadAcl()
    }

    const withoutEnvelopesAtEdge = acl.entries[page.envelopesCompleteUpTo]
    if (withoutEnvelopesAtEdge && acl.envelopesCompleteUpTo > page.envelopesCompleteUpTo) {
      yield* run('appendAclEntry', withoutEnvelopesAtEdge)
    }

    this.#phase = 'current'
    this.#hasAclConflict = false
    this.#wantsTurn = true
  }

  /**
   * Uploads the entries that the edge lacks: of a new document, from peers, or after a data loss.
   */
  *#uploadAcl(): Steps {
    const missing = this.#members.acl.entries.slice(this.#edgeAclVersion)

    for (const entries of splitIntoRuns(missing)) {
      const result = yield* run('appendRun', entries)

      // Someone else has appended to the ACL in the meantime.
      if (result === 'stale') {
        return
      }

      if (result !== 'ok') {
        const isOutOfSpace = result === 'too-large' || result === 'quota'
        throw yield* this.#resolveConflict(isOutOfSpace ? result : 'refused')
      }
    }
  }

  /**
   * The edge's ACL and ours cannot be made the same. If we have unconfirmed entries from peers,
   * we drop them and try again. Only otherwise is `problem` reported.
   */
  *#resolveConflict(problem: DocumentProblem): Steps<SyncFailure> {
    if (!(yield* run('dropUnconfirmed'))) {
      return new SyncFailure(problem)
    }

    this.#hasAclConflict = true
    return new SyncFailure()
  }

  // ---- getting in -------------------------------------------------------------------------------

  /**
   * Our own key comes first, and again last, because another tab may move a former identity's
   * membership to it while we try those.
   */
  get #untriedKeys(): readonly MembersView['self'][] {
    const { self, former } = this.#members
    const keysInOrder = former.length > 0 ? [self, ...former, self] : [self]

    return keysInOrder.slice(this.#denials.length)
  }

  *#handleDenial({ number: edgeVersion, payload }: DocumentFrame): Steps {
    const { acl, group, invitation } = this.#members
    const denial = DENIALS[payload[0] ?? 0]
    this.#edgeAclVersion = edgeVersion
    this.#fallBehind()

    if (group !== undefined) {
      yield* this.#recoverGroupKey(denial)
    } else if (edgeVersion < acl.version) {
      // The edge cannot know our key yet, because the document is new or the edge has lost data.
      yield* this.#uploadAcl()
    } else if (invitation !== undefined) {
      // We try our own key, then the invitation, and then our own key again. Another tab may use
      // the invitation at any time, which makes our own key valid.
      this.#presentsInvitation = !this.#presentsInvitation
      if (!this.#presentsInvitation) {
        yield* run('discardInvitation')
      }
    } else {
      this.#denials.push(denial)
      if (this.#untriedKeys.length === 0) {
        throw explainDenials(this.#denials)
      }
    }

    this.#requestPage()
  }

  /** Returns true if we are a member with the current keys. Otherwise takes a step towards that. */
  *#obtainKeys(): Steps<boolean> {
    const members = this.#members

    if (members.lacksEnvelope) {
      const hint = 'They come back when a member who has them opens the document.'
      throw unverifiedForNow("the edge sent the ACL without this member's keys", hint)
    }

    if (this.#presentsInvitation) {
      yield* this.#joinByInvitation()
      return false
    }

    yield* this.#takeOverFromFormerIdentity()

    if (members.keys !== undefined) {
      this.#keyRequestCount = 0
      return true
    }

    // Only a room's users can get newer keys. Anybody else who lacks them has been removed.
    if (members.group === undefined) {
      throw new SyncFailure('removed')
    }

    yield* this.#recoverGroupKey(undefined)
    return false
  }

  *#joinByInvitation(): Steps {
    yield* this.#uploadAcl()

    // There is no entry if the ACL no longer offers the invitation.
    const entry = yield* run('buildChange', 'join')
    const result = entry && (yield* run('appendAclEntry', entry))

    if (result === 'quota') {
      throw new SyncFailure('quota')
    }

    // After `stale`, we read the rest of the ACL with the invitation, and join then.
    this.#presentsInvitation = result === 'stale'
    if (!hasAclGrown(result)) {
      yield* run('discardInvitation')
    }
  }

  /**
   * If a former identity is still a member, this moves its membership to ours. It then always ends
   * the connection, which was opened with the former identity's key.
   */
  *#takeOverFromFormerIdentity(): Steps {
    const { former, acl } = this.#members
    const isStillMember = former.some(({ id }) => acl.find(id) !== undefined)
    const entry = isStillMember ? yield* run('buildChange', 'takeOver') : undefined
    if (entry === undefined) {
      return
    }

    yield* this.#uploadAcl()
    const result = yield* run('appendAclEntry', entry)

    throw new SyncFailure(result === 'not-allowed' ? 'refused' : toWriteProblem(result))
  }

  /** Our group's key is denied or outdated, so we ask the application's server for the next one. */
  *#recoverGroupKey(denial: Denial | undefined): Steps {
    const { acl, role } = this.#members

    // The socket stays open, but without a valid key we are as good as disconnected.
    this.#loseEdge()

    // If the edge is out of date rather than our key, a writer can repair that. But `wrong-role`
    // means that our token has another role than our key, which no ACL can fix.
    const isEdgeBehind = this.#edgeAclVersion < acl.version
    if (isEdgeBehind && role === 'write' && denial !== 'wrong-role') {
      return yield* this.#uploadAcl()
    }

    const earlierRequests = this.#keyRequestCount++
    const outcome = yield* run('renewGroupKey')

    if (outcome instanceof WaypostError) {
      const refusal = { error: outcome, isPermanent: isFinalRefusalOfKey(outcome) }
      const waitMs = backoffMs(earlierRequests, KEY_RETRY_MS, DOCUMENT_RETRY_MS)
      throw new SyncFailure('refused', refusal, waitMs)
    }

    // A new key is always tried, because rotations may come in bursts.
    const isNew = outcome
    if (isNew) {
      this.#keyRequestCount = 0
    } else if (this.#keyRequestCount % KEY_REQUESTS_BETWEEN_PAUSES === 0) {
      throw unverifiedForNow(
        "the edge denies the key that the application's server has for this room",
        'After a restore from a backup, this ends when a writer opens the document.',
      )
    }
  }

  *#handleDeletion(): Steps {
    const { lacksEnvelope, role } = this.#members

    // We take a former identity's place even now, so that we can undelete the document later.
    if (!lacksEnvelope) {
      yield* this.#takeOverFromFormerIdentity()
    }

    const mayUndelete = this.#options.wantsUndelete && role === 'admin'
    const entry = mayUndelete ? yield* run('buildChange', 'undelete') : undefined
    const result = entry && (yield* run('appendAclEntry', entry))

    if (hasAclGrown(result)) {
      return this.#requestPage()
    }

    throw result === 'quota'
      ? new SyncFailure('quota')
      : new SyncFailure('deleted', { error: problemError('deleted'), isPermanent: true })
  }

  // ---- writing ----------------------------------------------------------------------------------

  /** Appends the changes of the ACL, then the edits that are due, and serves `sync()`. */
  *#takeTurn(): Steps {
    // Reading the last page brings us back here.
    if (this.#phase !== 'current') {
      return
    }

    // The edge would refuse edits that refer to a version of the ACL that it does not have.
    if (this.#edgeAclVersion < this.#members.acl.version) {
      return yield* this.#uploadAcl()
    }

    // A change of the ACL causes a page, which we have to read first.
    if (yield* this.#changeAcl()) {
      return
    }

    // Invariant 5: these round trips were made in earlier turns.
    for (const [call, hasRoundTrip] of this.#syncCalls) {
      if (hasRoundTrip && call.areEditsLogged()) {
        this.#settle(call)
      }
    }

    // Any request will do as a round trip, because the edge sends its log before it answers.
    const calls = [...this.#syncCalls.keys()]
    const isStored = yield* this.#appendEdits()

    if (!isStored) {
      if (!calls.some((call) => call.areEditsLogged())) {
        return
      }

      yield* run('roundTrip')
      this.#wantsTurn = true
    }

    for (const call of calls.filter((waiting) => this.#syncCalls.has(waiting))) {
      this.#syncCalls.set(call, true)
    }
  }

  #addAclCall(call: AclCall): void {
    this.#aclCalls.add(call)
    this.#wantsTurn = true

    if (this.#stopped !== undefined) {
      this.#settle(call, this.#stopped)
    }
  }

  #settle(call: SyncCall | AclCall, error?: Error): void {
    this.#handle({ kind: 'cancel', call })
    this.#effects.push({ kind: 'settle', call, ...(error && { error }) })
  }

  /**
   * Appends the next ACL entry that is due, and returns true if the ACL has grown. Using an
   * invitation and rotating the keys are automatic, and come before the application's calls.
   */
  *#changeAcl(): Steps<boolean> {
    const members = this.#members
    const { acl, invitation } = members

    // A member can use an invitation to get a higher role.
    const isInvited = invitation !== undefined && acl.find(invitation.id) !== undefined
    const joinEntry = isInvited ? yield* run('buildChange', 'join') : undefined
    if (joinEntry !== undefined) {
      const result = yield* this.#appendChange(joinEntry)
      if (hasAclGrown(result)) {
        return true
      }

      // An exhausted quota is temporary. Any other refusal is final.
      if (result !== 'quota') {
        yield* run('discardInvitation')
      }
    }

    const mustReplaceKeys = members.role === 'admin' && acl.needsNewKeys
    const rotation = mustReplaceKeys ? yield* run('buildChange', 'rotateIfDue') : undefined
    this.#rotationResult = rotation && (yield* this.#appendChange(rotation))
    if (hasAclGrown(this.#rotationResult)) {
      return true
    }

    // Invariant 6: otherwise a member could tell us that it has left, without telling the edge, and
    // a call to remove it would find nothing to do. And a peer can tell us of our promotion before
    // its envelope has arrived, so that an invitation would pass on a reader's keys as a writer's.
    if (!members.isConfirmed || members.lacksEnvelope) {
      return false
    }

    for (const call of this.#aclCalls) {
      if (yield* this.#advanceCall(call)) {
        return true
      }
    }

    return false
  }

  /** Appends a call's next entry. Returns true if the ACL has grown, and the call goes on. */
  *#advanceCall(call: AclCall): Steps<boolean> {
    const entry = yield* run('buildForCall', call)
    if (entry === undefined || entry instanceof Error) {
      this.#settle(call, entry)
      return false
    }

    const result = yield* this.#appendChange(entry)

    // A member that has left can no longer read its entry back.
    if (result === 'ok' && entry.kind === 'leave') {
      yield* run('applyOwnEntry', entry)
      this.#settle(call)
    } else if (!hasAclGrown(result)) {
      this.#settle(call, refusedChangeError(result))
    }

    return hasAclGrown(result)
  }

  /** The edge accepts a removal only from a client that has read the whole log. */
  #appendChange(entry: LogEntry): Steps<Answer> {
    return run('appendAclEntry', entry, this.#copy.position.seq + 1)
  }

  /** Appends one entry if it is due or urgent. Returns true if the edge has stored it. */
  *#appendEdits(): Steps<boolean> {
    const schedule = this.#schedule
    const isAwaited = [...this.#syncCalls.keys()].some((call) => !call.areEditsLogged())
    const isUrgent = this.#isUrgent || (isAwaited && this.#writeProblem === undefined)
    this.#isUrgent = false

    // Any entry would contain the repair too, so we append nothing while repairs are paused.
    const isDue = this.#hasEditsToAppend && (isUrgent || this.#nextEntryAtMs <= this.#nowMs)
    if (!isDue || schedule.isRepairPaused(this.#nowMs)) {
      return false
    }

    schedule.fillEntry(this.#nowMs, { isUrgent })
    const update = yield* run('mergeEdits')
    if (update === undefined) {
      return false
    }

    // The edge keeps one unfinished upload per client, so a large edit would displace a checkpoint.
    if (this.#compaction?.isUploading && update.length > SINGLE_FRAME_EDIT_BYTES) {
      schedule.postpone(this.#nowMs)
      return false
    }

    // If the edge has refused the rotation that must come first, the edits share its problem.
    const isAllowed = this.#writeAccess === 'allowed'
    const result = isAllowed ? yield* run('appendEdit', update) : this.#rotationResult

    const isStored = result === 'ok'
    this.#writeProblem = toWriteProblem(result)
    schedule.recordAppend(this.#nowMs, { isStored, isRefused: this.#writeProblem !== undefined })

    return isStored
  }

  /** Edits that wait for a rotation count too, because each of their turns tries that again. */
  get #hasEditsToAppend(): boolean {
    return this.#copy.pending.size > 0 && ['allowed', 'rotate-first'].includes(this.#writeAccess)
  }

  get #nextEntryAtMs(): number {
    // If our data model is newer than any in the log, we must not leave our edits to another
    // writer. Only an entry that we have signed tells outdated members to stop writing.
    const needsOwnEntry = this.#options.schema > this.#highestMemberSchema
    return this.#schedule.nextAppendAtMs({ needsOwnEntry })
  }

  #scheduleAppend(): void {
    if (this.#phase === 'current' && this.#hasEditsToAppend) {
      const atMs = Math.max(this.#nextEntryAtMs, this.#nowMs + APPEND_DELAY_MS)
      this.#appendAtMs = Math.min(this.#appendAtMs, atMs)
    }
  }

  /**
   * An edit has reached us outside of the log. We may have to adopt it, which uses up our storage
   * allowance. Returns when to do so, or undefined to ignore the edit until it arrives in the log.
   */
  judgeUnloggedEdit(
    update: Uint8Array,
    from: 'edge' | 'peer' | 'tab',
    nowMs: number,
  ): number | undefined {
    // Offline, edits have no other way to reach us, so they do not count against the allowance.
    if (from !== 'edge' && this.#phase === 'unsynced') {
      this.#schedule.adoptOverdue(nowMs)
    } else if (from !== 'tab' && !this.#schedule.canAfford(update, nowMs)) {
      return undefined
    }

    // Peers sync with us when they or we are cut off. Their live edits count as the edge's.
    const isAuthorConnected = from !== 'peer' && this.#phase !== 'unsynced'
    return this.#schedule.chooseAdoptionTime(nowMs, { isAuthorConnected })
  }

  // ---- compacting -------------------------------------------------------------------------------

  /** We make one attempt for each request. If it fails, the edge asks again. */
  #queueCompaction(base: number): void {
    if (this.#compaction === undefined && this.#nowMs >= this.#mayCompactAtMs) {
      this.#compaction = { base, isUploading: false }
      this.#queue.push({ kind: 'reading', steps: this.#compact(this.#compaction) })
    }
  }

  /**
   * The upload goes on beside the queue, so that edits never wait for more than one of its parts.
   */
  *#compact(compaction: { isUploading: boolean }): Steps {
    if (!this.wantsCheckpoint) {
      return this.#finishCompaction('stale')
    }

    // A checkpoint replaces entries, so it takes over the highest schema among them.
    compaction.isUploading = true
    if (!(yield* run('startCheckpoint', this.#highestMemberSchema))) {
      this.#finishCompaction(undefined)
    }
  }

  /** The host gives up an upload as `stale` once this is false. */
  get wantsCheckpoint(): boolean {
    const { checkpointSeq, position } = this.#copy
    const isStillNeeded = this.#compaction?.base === checkpointSeq && position.seq > checkpointSeq

    return isStillNeeded && this.#phase === 'current' && this.#writeAccess === 'allowed'
  }

  /** `stale` is no failure. It only means that the log has changed meanwhile. */
  #finishCompaction(result: Answer): void {
    this.#compaction = undefined
    this.#wantsTurn = true

    if (result !== 'ok' && result !== 'stale') {
      this.#mayCompactAtMs = this.#nowMs + CHECKPOINT_RETRY_MS
    }
  }

  // ---- the right to write -----------------------------------------------------------------------

  get #writeAccess(): WriteAccess {
    const { role, mustRotate } = this.#members

    if (this.#hasSeenNewerSchema || this.#highestMemberSchema > this.#options.schema) {
      return 'version-mismatch'
    }
    if (role === undefined || role === 'read') {
      return 'read-only'
    }

    // Otherwise an edge that helps a thief could refuse the rotation, and let the thief read on.
    return mustRotate ? 'rotate-first' : 'allowed'
  }

  /** Former members do not count, so removing a malicious writer makes the document writable. */
  get #highestMemberSchema(): number {
    const { acl } = this.#members
    return highestSchema(this.#copy.rows.filter(({ source }) => acl.isActive(source.signer)))
  }

  /**
   * All writers of a room's document sign as one member, which is replaced whenever the keys
   * change. Their earlier entries then look like a former member's, and an outdated page would
   * start to write again. So we remember having seen a newer schema until the document closes.
   */
  #noteSchemasInRoomLog(): void {
    const { schema } = this.#options
    const highestInLog = highestSchema(this.#copy.rows)

    // A former member's schema that is there from the start is tolerated, or a malicious writer
    // could block the document for ever.
    const isOutdated = this.#writeAccess === 'version-mismatch'
    this.#toleratedSchema ??= isOutdated ? schema : Math.max(schema, highestInLog)
    this.#hasSeenNewerSchema ||= highestInLog > this.#toleratedSchema
  }

  // ---- the status -------------------------------------------------------------------------------

  #reportStatus(): void {
    const before = this.#status
    const status = this.#findStatus(before)
    const fields = Object.keys(status) as (keyof SyncStatus)[]

    if (fields.some((field) => status[field] !== before?.[field])) {
      this.#status = status
      this.#effects.push({ kind: 'status', status })
    }
  }

  #findStatus(before: SyncStatus | undefined): SyncStatus {
    const content = this.#content
    const { problem: connectionProblem, refusal } = this.#failure ?? {}
    const isSynced = this.#phase !== 'unsynced'
    const writeAccess = this.#writeAccess

    const permanentProblem = this.#findPermanentProblem()
    const storageProblem = this.#options.device.failure && 'storage-failed'
    const logProblem = connectionProblem ?? this.#findEditProblem(writeAccess)
    const hasReaderEdited = content.hasDiverged && this.#members.role === 'read'
    const readerProblem = hasReaderEdited ? 'read-only' : undefined

    const problem = permanentProblem ?? storageProblem ?? logProblem ?? readerProblem
    const syncProblem =
      permanentProblem ?? (isSynced ? logProblem : connectionProblem) ?? readerProblem

    return {
      role: this.#isShutOut ? undefined : this.#members.role,
      writeAccess,
      isSynced,
      hasEnded: permanentProblem !== undefined || isPermanent(this.#failure),
      saved: content.saved,
      ownWorkSaved: content.ownWorkSaved,
      problem,
      error: this.#toError(problem, before?.error),
      syncProblem,
      syncError: this.#toError(syncProblem, before?.syncError),
      refusal,
      lossCount: this.#lossCount,
      aclVersion: this.#members.acl.version,
      hasAclConflict: this.#hasAclConflict,
      rotationResult: this.#rotationResult,
      isChangingAcl: this.#aclCalls.size > 0,
      isCompacting: this.#compaction !== undefined,
    }
  }

  /** Returns a problem that reconnecting cannot solve. */
  #findPermanentProblem(): DocumentProblem | undefined {
    const { isDiscarded, hasDiverged, isDamaged } = this.#content
    const { role } = this.#members

    if (this.#failure?.problem === 'deleted') {
      return 'deleted'
    }

    // A reader who has edited the Y.Doc needs a new one in order to write.
    const isWriter = role !== undefined && role !== 'read'
    if (isDiscarded || (hasDiverged && isWriter && !this.#options.device.isFrozen)) {
      return 'discarded'
    }

    return isDamaged ? 'damaged' : undefined
  }

  /** Returns why we cannot append our edits. */
  #findEditProblem(writeAccess: WriteAccess): DocumentProblem | undefined {
    if (writeAccess === 'version-mismatch') {
      return writeAccess
    }

    // The remaining problems matter only while we have edits to append.
    if (this.#copy.pending.size === 0) {
      return undefined
    }
    if (writeAccess === 'read-only') {
      const hasOwnEdits = [...this.#copy.pending].some(({ isOwn }) => isOwn)
      return hasOwnEdits && this.#members.role === 'read' ? writeAccess : undefined
    }

    return this.#schedule.isRepairPaused(this.#nowMs) ? 'quota' : this.#writeProblem
  }

  /**
   * True from when the user is removed from a document, or refused by its room, until it syncs
   * again, even in a later page load. The ACL cannot tell us that: the edge sends a removed
   * member no newer one, and that of a room's document has only keys that many users share.
   */
  get #isShutOut(): boolean {
    const { problem, refusal } = this.#failure ?? {}
    if (problem === 'removed' || problem === 'deleted') {
      return true
    }

    const isRefused = refusal?.error.code === 'not-allowed' && refusal.isPermanent && !refusal.isBan
    const isRefusedByRoom = isRefused && this.#members.room !== undefined

    return this.#phase === 'unsynced' && (isRefusedByRoom || this.#options.device.hasLostRole)
  }

  #toError(problem: DocumentProblem | undefined, before: WaypostError | undefined) {
    const refusalError = this.#failure?.refusal?.error
    if (problem === undefined) {
      return undefined
    }

    // If the problem has made the edge refuse our connection, that error has the details.
    if (refusalError !== undefined && (problem === 'refused' || problem === refusalError.code)) {
      return refusalError
    }

    if (problem === 'refused') {
      const isSame = before?.code === 'not-allowed'
      return isSame ? before : new WaypostError('not-allowed', 'the edge refused this client')
    }

    const cause = problem === 'storage-failed' ? this.#options.device.failure : undefined
    return before?.code === problem ? before : problemError(problem, cause)
  }
}

/** After `ok` the ACL has our entry, and after `stale` it or the log has somebody else's. */
function hasAclGrown(result: Answer): boolean {
  return result === 'ok' || result === 'stale'
}

function highestSchema(rows: readonly LogRow[]): number {
  return rows.reduce((highest, { source }) => Math.max(highest, source.schema), 0)
}

function isPermanent(failure: SyncFailure | undefined): boolean {
  return failure?.problem === 'removed' || failure?.refusal?.isPermanent === true
}

function unverifiedForNow(message: string, hint: string): SyncFailure {
  const error = new WaypostError('unverified', message, { hint })
  return new SyncFailure('refused', { error, isPermanent: false })
}

/** The edge has denied all of our keys, for these reasons. */
function explainDenials(denials: readonly (Denial | undefined)[]): SyncFailure {
  // The user is still a member, under a newer identity than ours. Unlike `removed`, this leaves the
  // document in the user's list.
  if (denials.at(-1) === 'replaced') {
    const problem = 'this membership has moved to another identity'
    const error = new WaypostError('identity-conflict', problem, {
      reason: 'identity-replaced',
      hint: 'Call `replaceIdentity` with the new secret on this device. If the user has not replaced the identity, ask an admin for help.',
    })

    return new SyncFailure('refused', { error, isPermanent: false })
  }

  const wasNeverMember = denials.every((denial) => denial === 'unknown')
  return new SyncFailure(wasNeverMember ? 'refused' : 'removed')
}

function isFinalRefusalOfKey({ code, reason, cause }: WaypostError): boolean {
  // Revoking a user's access invalidates the tokens issued until then, which can include one that
  // we have only just fetched. So an expired token is worth another attempt.
  if (code === 'not-allowed') {
    return cause !== 'token-expired'
  }

  return reason === 'identity-replaced' || code === 'deleted' || code === 'version-mismatch'
}
