// A vault is what a document's content and its feeds share: an id and keys, members and roles, a
// socket, and files. This class hosts the machine (protocol/features/documents/sync-machine.ts): it
// feeds it, does its jobs, and offers the calls that wait for its status.
//
// It never opens an entry of the log. Whoever wants that passes a *log reader*, which does those
// jobs. A vault without one skips the log, so the edge sends it nothing that a writer has put
// there.

import { asLimitError, WaypostError } from '../../../../protocol/core/base/errors.ts'
import { lazy, orAborted, withDeadline } from '../../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../../protocol/core/base/timeouts.ts'
import { encodeLogEntry } from '../../../../protocol/features/documents/entry.ts'
import type { DocumentFrame } from '../../../../protocol/features/documents/frames.ts'
import { SyncMachine } from '../../../../protocol/features/documents/sync-machine.ts'
import type {
  AclCall,
  ContentView,
  Job,
  PendingEdit,
  SyncCall,
  SyncEffect,
  SyncInput,
  SyncJobs,
  SyncStatus,
} from '../../../../protocol/features/documents/sync-types.ts'
import {
  type CallOptions,
  checkOptions,
  type FeatureHost,
  Listeners,
  loadCode,
  MachineRunner,
  within,
} from '../../../host/index.ts'
import { type DocumentAccess, getDocumentEdge } from './access.ts'
import { type LogConnection, type LogSocket, openLogSocket } from './connection.ts'
import { FirstView } from './first-view.ts'
import { type LocalVault, reportUncaught } from './local-vault.ts'
import type { Membership } from './membership.ts'
import type { QueuedFiles } from './queued-files.ts'

/** How long closing waits for the device's storage, which may hang. */
const CLOSE_WAIT_MS = 9_000

const FRAMES_FOR_MACHINE = ['page', 'denied', 'checkpointWanted', 'swept']

/**
 * The jobs that need the log. A change of the ACL does, because it may have to list its entries.
 */
export type LogJobs = Pick<
  SyncJobs,
  'readContent' | 'forgetLog' | 'mergeEdits' | 'appendEdit' | 'startCheckpoint' | 'buildChange'
>

/** Stands in for the jobs that a reader leaves out. They find nothing, and write nothing. */
const NO_LOG_JOBS: LogJobs = {
  readContent: async () => 0,
  forgetLog: () => {},
  mergeEdits: () => undefined,
  appendEdit: async () => 'not-allowed',
  startCheckpoint: async () => false,
  buildChange: async () => undefined,
}

export interface LogReader {
  readonly content: ContentView
  readonly jobs: Partial<LogJobs>

  /** The version of the application's data model. */
  readonly schema: number

  /** True if the user may be editing, and sees who else is there. */
  readonly isOpenedByApplication: boolean

  /** The vault is still connected while this runs, so that the last edits can be sent. */
  beforeClose?(): Promise<void>
}

export interface VaultParts {
  readonly host: FeatureHost
  readonly access: DocumentAccess

  /** These two must be loaded. */
  readonly members: Membership
  readonly local: LocalVault

  readonly reader?: LogReader
}

interface VaultEvents {
  /** Anything that the vault shows may have changed, including the state of `files`. */
  status(): void

  /** An attempt to connect begins. */
  connecting(): void

  /** Any frame but the answer to a request. */
  frame(frame: DocumentFrame): void

  /** The edge no longer counts us as a member, even if the socket is still open. */
  edgeLost(): void

  /** The ACL has new entries. */
  aclChanged(): void
}

interface WaitingCall {
  resolve(): void
  reject(error: unknown): void
}

export class Vault {
  readonly id: string
  readonly host: FeatureHost
  readonly access: DocumentAccess
  readonly members: Membership
  readonly local: LocalVault
  readonly reader: LogReader | undefined
  readonly machine: SyncMachine
  readonly events = new Listeners<VaultEvents>('vault', [
    'status',
    'connecting',
    'frame',
    'edgeLost',
    'aclChanged',
  ])

  status!: SyncStatus

  /** The newest connection, which may have closed since. */
  connection: LogConnection | undefined

  /** Undefined until the vault has files that wait on this device, or `loadFiles` is called. */
  files: QueuedFiles | undefined

  /** True while the application waits for its own deletion of the document. */
  isDeleting = false

  readonly #runner: MachineRunner<SyncInput, SyncEffect>
  readonly #lifetime = new AbortController()
  #firstView: FirstView
  #socket: LogSocket | undefined
  #closing: Promise<void> | undefined

  /** Call `connect()` to start syncing. */
  constructor({ host, access, members, local, reader }: VaultParts) {
    this.id = members.id
    this.host = host
    this.access = access
    this.members = members
    this.local = local
    this.reader = reader
    this.#firstView = new FirstView(host.waypost)

    this.machine = new SyncMachine({
      members,
      device: local,
      content: reader?.content,
      schema: reader?.schema ?? 0,
      isOpenedByApplication: reader?.isOpenedByApplication ?? false,
      wantsUndelete: access.wantsUndelete,
      random: Math.random,
    })
    this.#runner = new MachineRunner(this.machine, (effect) => this.#perform(effect))

    local.onChange = () => this.dispatch({ kind: 'changed' })
    local.onChange()

    members.onChange = () => {
      local.onChange()
      this.events.emit('aclChanged')
    }
  }

  /** Without a `firstView`, the vault is background work. */
  connect(firstView = this.#firstView): void {
    const { local, host } = this
    this.#firstView = firstView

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
   * Aborted once the vault has closed. Syncing uses this instead of the client's signal, which
   * aborts earlier, so that the last edits can still be sent while the client is closing.
   */
  get signal(): AbortSignal {
    return this.#lifetime.signal
  }

  readonly loadFiles = lazy(async (): Promise<QueuedFiles> => {
    const { QueuedFiles } = await loadCode(() => import('./queued-files.ts'))
    this.files = new QueuedFiles(this)

    return this.files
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
        return void this.events.emit('edgeLost')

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
        this.status = effect.status
        this.events.emit('status')
    }
  }

  #openSocket(): void {
    this.#socket = openLogSocket(getDocumentEdge(this.host), this.members, this.#firstView, {
      onAttempt: (connection) => {
        this.connection = connection
        this.events.emit('connecting')

        return this.machine.readFrame()
      },

      onFrame: (frame) => {
        this.events.emit('frame', frame)

        if (FRAMES_FOR_MACHINE.includes(frame.kind)) {
          this.dispatch({ kind: 'frame', frame })
        }
      },

      onLost: (refusal) => this.dispatch({ kind: 'lost', refusal }),
    })
  }

  // ---- the machine's jobs -----------------------------------------------------------------------

  async #doJob({ name, args }: Job): Promise<void> {
    const jobs: SyncJobs = { ...this.#jobs, ...NO_LOG_JOBS, ...this.reader?.jobs }
    const job = jobs[name] as (...all: unknown[]) => unknown
    let outcome: SyncInput

    try {
      outcome = { kind: 'jobDone', result: await job(...args) }
    } catch (error) {
      outcome = { kind: 'jobFailed', error }
    }

    this.dispatch(outcome)
  }

  /** For jobs. The machine starts one that needs a connection only while there is one. */
  get log(): LogConnection {
    return this.connection as LogConnection
  }

  readonly #jobs: Omit<SyncJobs, keyof LogJobs> = {
    readAcl: (page) => this.members.readPage(page),
    dropUnconfirmed: () => this.members.dropUnconfirmed(),
    applyOwnEntry: (entry) => this.members.add([encodeLogEntry(entry)]),

    discardInvitation: () => {
      this.members.invitation = undefined
    },

    renewGroupKey: () =>
      this.members.renewGroupKey().catch((error) => {
        return error instanceof WaypostError ? error : Promise.reject(error)
      }),

    buildForCall: (call) => call.build().catch((error: Error) => error),
    appendAclEntry: (entry, firstUnreadSeq = 0) => this.log.append({ entry }, { firstUnreadSeq }),
    appendRun: (run) => this.log.appendRun(run),
    roundTrip: () => this.log.roundTrip(),
    runAlone: (work) => work(),
  }

  // ---- status -----------------------------------------------------------------------------------

  /** What is wrong now: the vault's own problem, or else a file's. */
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

  /** The edits that the reader has, and the log lacks. */
  get pendingEdits(): PendingEdit[] {
    return [...(this.reader?.content.copy.pending ?? [])]
  }

  /** True if the edge has all edits and files, except for files that it has refused. */
  get hasNothingToUpload(): boolean {
    const { local, members, files } = this
    const hasEdits = this.pendingEdits.some(({ isOwn }) => isOwn || members.role !== 'read')
    const hasFiles = local.hasQueuedFiles && !files?.areAllRefused

    return !(hasEdits || hasFiles || local.isFrozen)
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

  /** A timeout's error says why the vault is not connected, if that is known. */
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
    const stopChecking = this.watchStatus(() => condition() && resolve())

    await within(what, this.#toLimits(what, options), () => promise).finally(stopChecking)
  }

  /** Calls `check` now and after every change of status, until the result is called. */
  watchStatus(check: () => unknown): () => void {
    check()
    return this.events.add('status', check)
  }

  /**
   * Resolves once we have read what the edge has now. Pass `wait` to wait for more than that. It
   * rejects as soon as the vault cannot sync.
   */
  async sync(options?: CallOptions, wait = (signal: AbortSignal) => this.catchUp(signal)) {
    const failed = new AbortController()
    const stopChecking = this.watchStatus(() => {
      if (this.status.syncError !== undefined) {
        failed.abort(this.status.syncError)
      }
    })

    const closed = AbortSignal.any([failed.signal, this.signal])
    await this.runCall('sync', ({ signal }) => wait(signal), options, closed).finally(stopChecking)

    // Even the edge's copy may be out of reach now, because its keys were on this device.
    if (this.local.store?.isEvicted()) {
      throw this.host.error
    }
  }

  /** Resolves once we have read what the edge has now, and have found our edits in that. */
  catchUp(signal: AbortSignal, areEditsLogged = () => true): Promise<void> {
    return this.#waitForCall('sync', { areEditsLogged }, signal)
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

  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    await this.reader?.beforeClose?.()
    this.dispatch({ kind: 'close' })

    // If the device's storage hangs, `saved` stays `memory`.
    await withDeadline(this.local.close(), CLOSE_WAIT_MS, () => {})
    this.#lifetime.abort(new WaypostError('closed', 'this document is closed'))
  }
}
