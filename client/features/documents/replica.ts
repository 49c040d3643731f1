// Syncs a local document with the edge. This is the host of the documents' machine
// (protocol/features/documents/sync-machine.ts): it feeds the machine, does its jobs, and offers
// the calls that wait for its status. The application reaches a replica through its handles, while
// the catalogue and the background sync use theirs directly.

import { asLimitError, WaypostError } from '../../../protocol/core/base/errors.ts'
import { lazy, orAborted, withDeadline } from '../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { isInNextEntry } from '../../../protocol/features/documents/append-schedule.ts'
import { encodeLogEntry } from '../../../protocol/features/documents/entry.ts'
import type { DocumentFrame, LogPage } from '../../../protocol/features/documents/frames.ts'
import { SyncFailure } from '../../../protocol/features/documents/problems.ts'
import { SyncMachine } from '../../../protocol/features/documents/sync-machine.ts'
import type {
  AclCall,
  Job,
  LogRow,
  SyncCall,
  SyncEffect,
  SyncInput,
  SyncJobs,
  SyncStatus,
} from '../../../protocol/features/documents/sync-types.ts'
import {
  type CallOptions,
  checkOptions,
  type EdgeAccess,
  type FeatureHost,
  Listeners,
  loadCode,
  MachineRunner,
  nowMs,
  wallClockMs,
  within,
} from '../../host/index.ts'
import type { DocumentAccess } from './access.ts'
import type { QueuedFiles } from './files/queued-files.ts'
import { type LocalDocument, reportUncaught } from './local-document.ts'
import { type LogConnection, type LogSocket, openLogSocket } from './log/connection.ts'
import type { Membership } from './members/membership.ts'
import { LiveFrames } from './peers/live-frames.ts'
import { DocumentPresence } from './peers/presence.ts'
import { Coverage } from './storage/coverage.ts'
import { mergeOldest } from './storage/stored-copy.ts'
import { type Doc, isWellFormed, mergeLog, wouldDamageDoc } from './yjs.ts'

/** How long closing waits for the edge to store edits that are safe on this device. */
const SHORT_WAIT_MS = 1_000

/** How much longer it waits for edits that exist only in memory, a checkpoint, or the storage. */
const LONG_WAIT_MS = 9_000

export interface ReplicaOptions {
  /** The version of the application's data model. Default: 0. */
  readonly schema?: number | undefined

  /** Set if the application has opened the document. Otherwise nobody sees us there. */
  readonly presence?: DocumentPresence

  /** Only a catalogue's socket has shares and notices. Each connection sends all of them again. */
  readonly shares?: { onConnecting(): void; onFrame(frame: DocumentFrame): void }
}

interface WaitingCall {
  resolve(): void
  reject(error: unknown): void
}

export class Replica {
  readonly id: string
  readonly doc: Doc
  readonly host: FeatureHost
  readonly access: DocumentAccess
  readonly local: LocalDocument
  readonly members: Membership
  readonly live: LiveFrames
  readonly machine: SyncMachine

  /** False if only the catalogue or the background sync uses us, so the user cannot have edited. */
  readonly isOpenedByApplication: boolean

  /** `status` also fires when the state of `files` changes. */
  readonly events = new Listeners<{ status(): void }>('document', ['status'])

  status!: SyncStatus

  /** The newest connection, which may have closed since. */
  connection: LogConnection | undefined

  /** Undefined until the document has files that wait on this device, or `loadFiles` is called. */
  files: QueuedFiles | undefined

  /** Set once a feed uses this document. */
  onFeedFrame: ((frame: DocumentFrame) => void) | undefined

  /** True while the application waits for its own deletion of the document. */
  isDeleting = false

  readonly #edge: EdgeAccess
  readonly #options: ReplicaOptions
  readonly #runner: MachineRunner<SyncInput, SyncEffect>
  readonly #lifetime = new AbortController()

  /** The edits that each call of `sync()` waits for. */
  readonly #awaitedEdits = new Set<Coverage>()

  #isStarted = false
  #socket: LogSocket | undefined
  #closing: Promise<void> | undefined

  /** The local document and the membership must be loaded. Call `connect()` to start syncing. */
  constructor(
    { host, edge }: { readonly host: FeatureHost; readonly edge: EdgeAccess },
    access: DocumentAccess,
    local: LocalDocument,
    members: Membership,
    options: ReplicaOptions,
  ) {
    const { schema = 0, presence } = options
    const { wantsUndelete } = access

    this.id = members.id
    this.doc = local.doc
    this.host = host
    this.access = access
    this.local = local
    this.members = members
    this.isOpenedByApplication = presence !== undefined
    this.#edge = edge
    this.#options = options

    this.live = new LiveFrames(this, presence ?? new DocumentPresence())
    this.machine = new SyncMachine({
      members,
      content: local,
      schema,
      isOpenedByApplication: this.isOpenedByApplication,
      wantsUndelete,
      random: Math.random,
    })
    this.#runner = new MachineRunner(this.machine, (effect) => this.#perform(effect))

    local.shareEdit = (update) => {
      this.dispatch({ kind: 'edited' })
      return this.live.shareEdit(update)
    }

    local.onChange = () => this.dispatch({ kind: 'changed' })
    local.onChange()

    members.onChange = () => {
      local.onChange()
      this.live.handleAclChange()
    }
  }

  connect(): void {
    const { local, host } = this
    this.#isStarted = true
    local.copy.saveRole(this.status.role)

    local.onFilesChange = () =>
      void this.loadFiles()
        .then((files) => files.refresh())
        .catch(host.report.failure('uploading attached files'))

    if (local.hasQueuedFiles) {
      local.onFilesChange()
    }

    this.dispatch({ kind: 'connect' })
  }

  /**
   * Aborted once the document has closed. Syncing uses this instead of the client's signal, which
   * aborts earlier, so that the last edits can still be sent while the client is closing.
   */
  get signal(): AbortSignal {
    return this.#lifetime.signal
  }

  readonly loadFiles = lazy(async (): Promise<QueuedFiles> => {
    const { QueuedFiles } = await loadCode(() => import('./files/queued-files.ts'))
    this.files = new QueuedFiles(this)

    return this.files
  })

  /** Resolves to the builder of ACL entries, which a room's document never needs. */
  readonly loadAclChanges = lazy(async () => {
    const { AclChanges } = await loadCode(() => import('./members/acl-changes.ts'))
    const { copy } = this.local

    // A removal does not retain entries that would damage a Y.Doc, so that new devices ignore them.
    return new AclChanges(this.members, () => {
      copy.dropHarmful()
      return copy.rows.filter(({ update }) => update.length > 0)
    })
  })

  // ---- running the machine ----------------------------------------------------------------------

  dispatch(input: SyncInput): void {
    this.#runner.dispatch(input)
  }

  #perform(effect: SyncEffect): void {
    switch (effect.kind) {
      case 'connect':
        return this.#openSocket()

      case 'disconnect':
        this.#socket?.close()
        this.#socket = undefined
        return

      case 'edgeLost':
        return this.live.handleEdgeLoss()

      case 'send':
        return this.connection?.send(effect.frame, effect.expectsPage)

      case 'job':
        return void this.#doJob(effect.job)

      case 'settle': {
        const call = effect.call as unknown as WaitingCall
        return effect.error ? call.reject(effect.error) : call.resolve()
      }

      case 'report':
        return reportUncaught(effect.error)

      case 'status':
        return this.#showStatus(effect.status)
    }
  }

  #openSocket(): void {
    const { shares } = this.#options

    this.#socket = openLogSocket(this.#edge, this.members, {
      onAttempt: (connection) => {
        this.connection = connection
        shares?.onConnecting()

        return this.machine.readFrame()
      },

      onFrame: (frame: DocumentFrame) => {
        this.onFeedFrame?.(frame)

        if (['page', 'denied', 'checkpointWanted', 'swept'].includes(frame.kind)) {
          this.dispatch({ kind: 'frame', frame })
        } else if (frame.kind === 'share' || frame.kind === 'notices') {
          shares?.onFrame(frame)
        } else if (frame.kind !== 'feedNews') {
          this.live.receive(frame)
        }
      },

      onLost: (refusal) => this.dispatch({ kind: 'lost', refusal }),
    })
  }

  #showStatus(status: SyncStatus): void {
    const { local } = this
    const before: SyncStatus | undefined = this.status
    this.status = status

    local.role = this.members.role

    // During a move we act as another identity, whose lack of a role must not replace the stored
    // one.
    if (this.#isStarted) {
      local.copy.saveRole(status.role)
      if (status.isSynced && !before?.isSynced) {
        local.copy.markSynced(wallClockMs())
      }
    }

    if (before?.hasAclConflict && !status.hasAclConflict) {
      this.live.peers?.greetLinkedPeers()
    }

    this.events.emit('status')
  }

  // ---- the machine's jobs -----------------------------------------------------------------------

  async #doJob({ name, args }: Job): Promise<void> {
    const job = this.#jobs[name] as (...all: unknown[]) => unknown
    let outcome: SyncInput

    try {
      outcome = { kind: 'jobDone', result: await job(...args) }
    } catch (error) {
      outcome = { kind: 'jobFailed', error }
    }

    this.dispatch(outcome)
  }

  /** The machine starts a job that needs a connection only while there is one. */
  get #log(): LogConnection {
    return this.connection as LogConnection
  }

  readonly #jobs: SyncJobs = {
    readAcl: (page) => this.members.readPage(page),
    readContent: (page) => this.#readContent(page),
    dropUnconfirmed: () => this.members.dropUnconfirmed(),
    applyOwnEntry: (entry) => this.members.add([encodeLogEntry(entry)]),

    discardInvitation: () => {
      this.members.invitation = undefined
    },

    renewGroupKey: () =>
      this.members.renewGroupKey().catch((error) => {
        return error instanceof WaypostError ? error : Promise.reject(error)
      }),

    // This order keeps the updates that would damage a Y.Doc from becoming pending.
    forgetLog: () => {
      this.local.copy.dropHarmful()
      this.#replaceRows(Infinity)
    },

    buildChange: async (change) => {
      // The machine tries again, and meanwhile this is our `connectionError`.
      const changes = await this.loadAclChanges().catch((error) => {
        throw new SyncFailure(undefined, { error, isPermanent: false })
      })

      return changes[change]()
    },

    buildForCall: (call) => call.build().catch((error: Error) => error),
    appendAclEntry: (entry, firstUnreadSeq = 0) => this.#log.append({ entry }, { firstUnreadSeq }),
    appendRun: (run) => this.#log.appendRun(run),

    mergeEdits: () => {
      const { local } = this
      return mergeOldest(
        [...local.copy.pending].filter(isInNextEntry),
        local.encodeUnloggedContent(),
      )
    },

    appendEdit: (update) => this.#log.appendEdit(update, this.#options.schema ?? 0),
    startCheckpoint: (schema) => this.#startCheckpoint(schema),
    roundTrip: () => this.#log.roundTrip(),
    runAlone: (work) => work(),
  }

  async #readContent(page: LogPage): Promise<number> {
    const { copy } = this.local
    const opened = await this.#log.openPage(page, copy.rows, { merge: mergeLog })

    // Accepting a checkpoint deletes the updates that it contains, so finding out only afterwards
    // that it damages a Y.Doc would lose them. We therefore try it on a scratch Y.Doc first.
    const hasContentToLose = copy.rows.length + copy.pending.size > 0
    const isUsableCheckpoint = (update: Uint8Array) =>
      opened.isOwnCheckpoint ||
      (isWellFormed(update) && !(hasContentToLose && wouldDamageDoc([update])))

    const checkpoint = opened.checkpoint && emptyUnless(opened.checkpoint, isUsableCheckpoint)
    const edits = opened.edits.map((row) => emptyUnless(row, isWellFormed))

    const lastReplacedSeq = page.isRestart ? Infinity : checkpoint?.seq
    const omittedBytes =
      lastReplacedSeq === undefined ? 0 : this.#replaceRows(lastReplacedSeq, checkpoint)
    copy.addRows(edits)

    const rows = checkpoint ? [checkpoint, ...edits] : edits
    this.live.apply(
      rows.map(({ update }) => update),
      'edge',
    )

    return checkpoint ? omittedBytes : 0
  }

  /** The edits that the log loses are pending again, so calls of `sync()` wait for them too. */
  #replaceRows(lastSeq: number, checkpoint?: LogRow): number {
    const omittedBytes = this.local.copy.replaceRows(lastSeq, checkpoint)
    this.#awaitedEdits.forEach(this.#addPendingEditsTo)

    return omittedBytes
  }

  readonly #addPendingEditsTo = (edits: Coverage): void => {
    for (const { coverage, isOwn } of this.local.copy.pending) {
      // A reader could wait for ever for others' edits, because it cannot append them itself.
      if (isOwn || this.members.role !== 'read') {
        edits.add(coverage)
      }
    }
  }

  /**
   * We merge the stored rows rather than encode the open Y.Doc, which may hold edits that are not
   * in the log, and deleted content that is kept for undo.
   */
  async #startCheckpoint(schema: number): Promise<boolean> {
    const { copy } = this.local
    const connection = this.#log
    const merge = () => mergeLog(copy.rows.map((row) => row.update))

    let update = merge()
    if (update === undefined) {
      copy.dropHarmful()
      update = merge()
    }

    const upload = update && (await connection.sealCheckpoint(update, copy.position, schema))
    if (upload === undefined) {
      return false
    }

    // It rejects only if the connection ends, and the machine then forgets the upload by itself.
    connection.append(upload, { isWanted: () => this.machine.wantsCheckpoint }).then(
      (result) => this.dispatch({ kind: 'checkpointEnded', result }),
      () => {},
    )

    return true
  }

  // ---- status -----------------------------------------------------------------------------------

  /** What is wrong now: the document's own problem, or else a file's. */
  get error(): WaypostError | undefined {
    return this.status.error ?? this.files?.error
  }

  /** Why we are not connected, if known. That may be an attempt which still waits for its token. */
  get connectionError(): WaypostError | undefined {
    const cause = this.#socket?.cause ?? this.status.refusal?.error
    if (cause === undefined || cause instanceof WaypostError) {
      return cause
    }

    return new WaypostError('edge-unreachable', 'could not connect to the edge', { cause })
  }

  /** True if the edge has everything, except for files that it has refused. */
  get hasNothingToUpload(): boolean {
    const { copy, saved, hasUnsentEdits, hasQueuedFiles } = this.local
    const hasEdits = this.members.role === 'read' ? hasUnsentEdits : copy.pending.size > 0
    const hasFiles = hasQueuedFiles && !this.files?.areAllRefused

    return saved === 'edge' || !(hasEdits || hasFiles || copy.isFrozen)
  }

  get isClosing(): boolean {
    return this.#closing !== undefined
  }

  // ---- calls ------------------------------------------------------------------------------------

  /**
   * Runs the work between two of the machine's procedures, so that it never sees a page half read.
   */
  runAlone<Result>(work: () => Promise<Result>): Promise<Result> {
    return new Promise((resolve, reject) => {
      this.dispatch({ kind: 'runAlone', work: () => work().then(resolve, reject) })
    })
  }

  /** Resolves once the pages that have arrived so far have been read. */
  idle(): Promise<void> {
    return this.runAlone(async () => {})
  }

  /**
   * Runs the work under the timeout and the signal of the application's `options`, which it gets
   * back for its own steps. `what` names the call in errors. It also ends when `closed` aborts.
   */
  async runCall<Result>(
    what: string,
    work: (stepOptions: CallOptions & { signal: AbortSignal }) => Promise<Result>,
    options: CallOptions = {},
    closed = this.host.signal,
  ): Promise<Result> {
    checkOptions(what, options, ['timeoutMs', 'signal'])

    const limits = { ...this.#toLimits(what, options), closed }
    return within(what, limits, (signal) => work({ ...options, signal }))
  }

  /** A timeout's error says why the document is not connected, if that is known. */
  #toLimits(what: string, { timeoutMs = DEFAULT_TIMEOUT_MS, signal }: CallOptions = {}) {
    const timeoutError = () => {
      const cause = this.connectionError
      if (cause !== undefined && asLimitError(cause)) {
        return cause
      }

      const problem = `${what} did not finish in ${timeoutMs} ms${cause ? `: ${cause.message}` : ''}`
      return new WaypostError('timeout', problem, { cause, hint: cause?.hint })
    }

    return { timeoutMs, signal, closed: this.host.signal, timeoutError }
  }

  /**
   * Resolves as soon as the condition holds. It is checked now and after every change of status.
   */
  async until(what: string, condition: () => unknown, options?: CallOptions): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const stopChecking = this.#watchStatus(() => condition() && resolve())

    await within(what, this.#toLimits(what, options), () => promise).finally(stopChecking)
  }

  #watchStatus(check: () => unknown): () => void {
    check()
    return this.events.add('status', check)
  }

  /** Like `syncEdits`, but also waits for the files that are queued on this device. */
  sync(options?: CallOptions): Promise<void> {
    return this.syncEdits(options, async (signal) => {
      if (this.local.hasQueuedFiles) {
        await (await this.loadFiles()).flush(signal)
      }
    })
  }

  /**
   * Resolves once we have read what the edge has now, and have found our edits so far in the log.
   * It rejects as soon as the document cannot sync. `afterwards` runs under the same timeout.
   */
  async syncEdits(options?: CallOptions, afterwards?: (signal: AbortSignal) => Promise<void>) {
    const failed = new AbortController()
    const stopChecking = this.#watchStatus(() => {
      if (this.status.syncError !== undefined) {
        failed.abort(this.status.syncError)
      }
    })

    const work = async ({ signal }: { signal: AbortSignal }) => {
      await this.#waitUntilLogged(signal)
      await afterwards?.(signal)
    }

    const closed = AbortSignal.any([failed.signal, this.signal])
    await this.runCall('sync', work, options, closed).finally(stopChecking)

    // Even the edge's copy may be out of reach now, because its keys were on this device.
    if (this.local.copy.store?.isEvicted()) {
      throw this.host.error
    }
  }

  async #waitUntilLogged(signal: AbortSignal): Promise<void> {
    // The caller may be a Yjs observer, which runs before Yjs reports the edit to us.
    await Promise.resolve()

    const { copy } = this.local
    const edits = new Coverage()
    this.#addPendingEditsTo(edits)
    this.#awaitedEdits.add(edits)

    // Searching the log is expensive, and needless if nothing is pending. The exception is a frozen
    // copy, which has dropped its pending edits unsent.
    const areEditsLogged = () =>
      (copy.pending.size === 0 && !copy.isFrozen) || copy.coverage.contains(edits)

    await this.#waitForCall('sync', { areEditsLogged }, signal).finally(() =>
      this.#awaitedEdits.delete(edits),
    )
  }

  /** Appends the entries that `build` returns, until it has none left and the edge has them all. */
  async changeAcl(what: string, build: AclCall['build'], options?: CallOptions): Promise<void> {
    if (this.status.role === undefined) {
      throw new WaypostError('not-allowed', `${what}: this client is not a member`, {
        hint: 'Ask an admin for a new invitation.',
      })
    }

    await this.runCall(
      what,
      ({ signal }) => this.#waitForCall('changeAcl', { build }, signal),
      options,
    )
  }

  async #waitForCall(kind: 'sync' | 'changeAcl', task: SyncCall | AclCall, signal: AbortSignal) {
    const { promise, ...waiting } = Promise.withResolvers<void>()
    const call = { ...task, ...waiting }

    this.dispatch({ kind, call } as SyncInput)
    await orAborted(promise, signal).finally(() => this.dispatch({ kind: 'cancel', call }))
  }

  // ---- closing ----------------------------------------------------------------------------------

  /** Tries to save the remaining edits, and closes. Afterwards, see `local.hasEditsAtRisk`. */
  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    await this.#saveBeforeClosing()

    // If the device's storage hangs, `saved` stays `memory`.
    const stored = this.local.close()
    const left = this.live.close().then(() => this.dispatch({ kind: 'close' }))
    await withDeadline(Promise.all([stored, left]), LONG_WAIT_MS, () => {})

    this.#lifetime.abort(new WaypostError('closed', 'this document is closed'))
  }

  /** The more there is to lose, the longer this waits. */
  async #saveBeforeClosing(): Promise<void> {
    const { local } = this

    // We wait for the edge only if it is connected, or if the user has the document open and no
    // attempt to connect has failed.
    const isStillConnecting = this.isOpenedByApplication && this.connectionError === undefined
    await Promise.all([
      this.status.isSynced || isStillConnecting ? this.#trySending(SHORT_WAIT_MS) : undefined,
      withDeadline(local.copy.commit(), SHORT_WAIT_MS, () => {}),
    ])

    // A client that was closed by an error, such as a sign-out, has lost its access to the edge.
    if (this.host.error !== undefined) {
      return
    }

    // If closing cancelled the upload of a checkpoint, a document whose writers only open it
    // briefly would never be compacted.
    const deadlineMs = nowMs() + LONG_WAIT_MS
    const compacted = Promise.withResolvers<void>()
    const stopChecking = this.#watchStatus(() => this.status.isCompacting || compacted.resolve())
    await withDeadline(compacted.promise, LONG_WAIT_MS, () => {}).finally(stopChecking)

    if (this.isOpenedByApplication && local.hasEditsAtRisk) {
      await this.#trySending(Math.max(1, deadlineMs - nowMs()))
    }
  }

  /** Tries to send what the edge lacks, including the edits that the user makes in the meantime. */
  async #trySending(timeoutMs: number): Promise<void> {
    if (this.local.copy.pending.size === 0 && !this.status.isChangingAcl) {
      return
    }

    const sendLaterEdits = async (signal: AbortSignal) => {
      while (this.local.hasUnsentEdits) {
        await this.#waitUntilLogged(signal)
      }
    }

    // The status keeps the reason of a failure, and the owner reports it if edits are at risk.
    await this.syncEdits({ timeoutMs }, sendLaterEdits).catch(() => {})
  }
}

function emptyUnless(row: LogRow, isUsable: (update: Uint8Array) => boolean): LogRow {
  return isUsable(row.update) ? row : { ...row, update: NO_BYTES }
}
