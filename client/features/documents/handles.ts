// Checks the arguments of `openDocument()` and `openPrivateDocument()`, and builds the handles that
// they return. Each call gets its own, and all handles on a document share one
// `ApplicationDocument`. A handle's *lifetime* holds its listeners, and gives it its `state`,
// `error`, `signal` and `on`.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { DOCUMENT_PRESENCE_BYTES_MAX } from '../../../protocol/features/documents/limits.ts'
import {
  type BaseWaypost,
  type CallOptions,
  checkOptions,
  delayClose,
  getAppRoom,
  getOpenHandle,
  type Handle,
  loadCode,
  mergePresence,
  type OpenHandle,
  type Room,
  shareResource,
  within,
} from '../../host/index.ts'
import type {
  DocumentOptions,
  PrivateDocument,
  PrivateDocumentEvents,
  PrivateDocumentOptions,
  RoomDocument,
  SharedDocument,
} from './api.ts'
import {
  ApplicationDocument,
  type DocumentSettings,
  type Engine,
  getApplicationDocuments,
  loadEngine,
} from './application-document.ts'
import type { MemberList } from './members/member-list.ts'
import { PRESENCE_EVENTS } from './peers/presence.ts'
import { type DocumentTarget, formatUrl, parseId, parseTarget } from './vault/document-url.ts'
import { preload, sourcesByHandle } from './vault/vault-source.ts'
import { Doc } from './yjs.ts'

type Lifetime = OpenHandle<PrivateDocumentEvents>

/** A log entry has 16 bits for the version. */
const VERSION_MAX = 0xffff

const OPTION_NAMES = ['doc', 'initial', 'version', 'listed', 'timeoutMs', 'signal']
const NO_PEERS = [] as const

// A bundler drops this, with its download, unless the application imports `openPrivateDocument`.
const loadMemberList = /* @__PURE__ */ preload(() => import('./members/member-list.ts'))

const loadVersions = () => loadCode(() => import('./versions.ts'))

/** Returns what is behind a handle that the application has passed to the function `caller`. */
export function getApplicationDocument(handle: object, caller: string): ApplicationDocument {
  const document = sourcesByHandle.get(handle)
  if (!(document instanceof ApplicationDocument)) {
    throw new TypeError(`${caller}: the first argument must be a document, from openDocument()`)
  }

  return document
}

export function createRoomDocument<Presence extends object>(
  room: Room<Presence>,
  options: DocumentOptions,
): RoomDocument<Presence> {
  const { waypost, name, password } = getAppRoom(room, 'openDocument')
  const settings = checkSettings('openDocument', options, OPTION_NAMES)
  const target = { room: name, password }
  const { source, lifetime } = addHandle(waypost, target, target, settings)

  const released = new AbortController()
  const handle = exposeHandle(source, lifetime, options, { room }, () => released.abort())

  getOpenHandle(room, 'openDocument').follow(released.signal, ({ state, error }) => {
    if (state !== 'closed') {
      source.setRoomOffline(state !== 'online', error)
    } else if (error !== undefined && source.isInUse) {
      // An editor may still be attached, so the document keeps saving until it is closed.
      lifetime.setState('closed', error)
    } else {
      delayClose(room, lifetime.close(error))
    }
  })

  return handle
}

export function createPrivateDocument(
  waypost: BaseWaypost,
  nameOrUrl: string,
  options: PrivateDocumentOptions,
): PrivateDocument {
  const target = parseTarget('openPrivateDocument', nameOrUrl)
  const checked = checkSettings('openPrivateDocument', options, [...OPTION_NAMES, 'presence'])

  // A URL names an existing document, which needs no initial content, and which may be open
  // already.
  const settings = { ...checked, loadMemberList, ...(target.url && { initial: undefined }) }
  const id = target.url && toBase64url(target.url.id)
  const isSame = ({ engine, resource }: ApplicationDocument) =>
    engine?.members && engine.vault.id === id && !resource.closed.aborted
  const sharedTarget = [...getApplicationDocuments(waypost)].find(isSame)?.target ?? target

  const { source, lifetime } = addHandle(waypost, sharedTarget, target, settings)
  const { presence, local } = source
  const { runAbortable } = createCallRunners(source, lifetime)
  const membersOf = (engine: Engine) => engine.members as MemberList

  for (const event of PRESENCE_EVENTS) {
    const forward = (value: object) => lifetime.listeners.emit(event, value as never)
    lifetime.addCleanup(presence.events.add(event, forward))
  }

  if (options.presence !== undefined) {
    presence.update(options.presence)
  }

  return exposeHandle(source, lifetime, options, {
    get url() {
      return local.vault.id && formatUrl({ id: parseId(local.vault.id) })
    },
    get peers() {
      return lifetime.signal.aborted ? NO_PEERS : presence.peers
    },
    get self() {
      return presence.self
    },
    get presence() {
      return presence.ownPresence
    },

    updatePresence(changes: Parameters<PrivateDocument['updatePresence']>[0]) {
      lifetime.signal.throwIfAborted()
      presence.update(changes)
    },

    members: {
      list: () => source.engine?.members?.list() ?? [],
      add: (who, role, limits) =>
        runAbortable('add', limits, (engine, rest) => membersOf(engine).add(who, role, rest)),
      invite: (role, limits) =>
        runAbortable('invite', limits, (engine, rest) => membersOf(engine).invite(role, rest)),
      remove: (who, limits) =>
        runAbortable('remove', limits, (engine, rest) => membersOf(engine).remove(who, rest)),
    } satisfies PrivateDocument['members'],
  })
}

function checkSettings(
  caller: string,
  options: PrivateDocumentOptions,
  optionNames: readonly string[],
): DocumentSettings {
  checkOptions(caller, options, optionNames)
  const { doc, initial, version = 0, listed = true } = options

  if (doc !== undefined && !(doc instanceof Doc)) {
    throw new TypeError(`${caller}: doc must be a Y.Doc. Is yjs installed twice?`)
  }
  if (initial !== undefined && typeof initial !== 'function') {
    throw new TypeError(`${caller}: initial must be a function`)
  }
  if (!Number.isInteger(version) || version < 0 || version > VERSION_MAX) {
    throw new RangeError(`${caller}: version must be a whole number from 0 to 65535`)
  }
  if (typeof listed !== 'boolean') {
    throw new TypeError(`${caller}: listed must be a boolean`)
  }
  if (options.presence !== undefined) {
    mergePresence({}, options.presence, DOCUMENT_PRESENCE_BYTES_MAX) // Throws if it is invalid.
  }

  return { doc, initial, schema: version, listed }
}

/**
 * `sharedTarget` is the one with which the document was first opened, and `target` is this call's.
 */
function addHandle(
  waypost: BaseWaypost,
  sharedTarget: DocumentTarget,
  target: DocumentTarget,
  settings: DocumentSettings,
) {
  const lifetime = shareResource<PrivateDocumentEvents, ApplicationDocument>(waypost, {
    title: 'the document',
    key: `documents ${JSON.stringify(sharedTarget)}`,
    events: target.room === undefined ? ['status', 'members', ...PRESENCE_EVENTS] : ['status'],

    // A later call fails if it passes other values for these options than the first.
    settings: { version: settings.schema, doc: settings.doc },
  })

  // A document shows its stored copy without waiting for the client, so it has no `start`.
  const { resource, instance } = lifetime
  const isLaterCall = instance !== undefined
  const source =
    instance ?? new ApplicationDocument(waypost, target, settings, resource, resource.predecessor)
  resource.instance = source

  if (isLaterCall && (settings.initial || target.url?.invitationSeed)) {
    const applying = source.whenAdmitted.then(async ({ replica }) =>
      (await loadEngine()).applyLaterCall(replica, target, settings),
    )
    applying.catch((error) => lifetime.close(error))

    // A stored copy must not wait for the replica, which may need the network to start.
    lifetime.ownOpening = source.engine && applying
  }

  return { source, lifetime }
}

/** Adds what all documents have to the members of one kind. */
function exposeHandle<Members extends object>(
  source: ApplicationDocument,
  lifetime: Lifetime,
  limits: DocumentOptions,
  members: Members,
  onClose?: () => void,
) {
  // After a failure has closed the document, an editor may be attached, so `saved` still changes.
  const stopReportingStatus = source.events.add('status', () => {
    if (handle.state !== 'closed' || handle.error !== undefined) {
      lifetime.listeners.emit('status', handle)
    }
  })

  // Only the application's own call rejects if edits were lost. When we close the lifetime by
  // ourselves, nobody could catch that error, so `waypost.close()` reports the loss later.
  const close = async (error?: WaypostError) => {
    onClose?.()
    stopReportingStatus()
    await lifetime.close(error)

    const loss = source.takeLoss()
    if (loss !== undefined) {
      throw loss
    }
  }

  const common = createCommonApi(source, lifetime)
  const api = Object.defineProperties(members, Object.getOwnPropertyDescriptors(common))
  const handle = lifetime.expose(api as Members & typeof common, limits, close)
  sourcesByHandle.set(handle, source)

  return handle
}

function createCommonApi(
  source: ApplicationDocument,
  lifetime: Lifetime,
): Omit<SharedDocument, keyof Handle> {
  const { local } = source
  const { run, runAbortable } = createCallRunners(source, lifetime)

  return {
    doc: local.doc,

    get id() {
      return local.vault.id
    },
    get role() {
      return source.role
    },
    get saved() {
      return local.ownWorkSaved
    },

    versionAt: (date, options) =>
      runAbortable('versionAt', options, async ({ replica }, rest) =>
        (await loadVersions()).downloadVersion(replica, date, rest),
      ),

    restore: (version, options) =>
      runAbortable('restore', options, async ({ replica }, rest) =>
        (await loadVersions()).restoreVersion(replica, version, rest),
      ),

    attach: (file, options) =>
      runAbortable('attach', options, async ({ vault }, rest) =>
        (await vault.loadFiles()).attach(file, rest),
      ),

    detach: (attachment, options) =>
      runAbortable('detach', options, async ({ vault }, rest) =>
        (await vault.loadFiles()).detach(attachment, rest),
      ),

    // Closing does not abort the remaining calls. A pending `sync()` should still succeed while
    // `close()` uploads the last edits, and the other two close the document themselves.

    sync: (options) =>
      run('sync', options, async ({ replica }) => {
        lifetime.signal.throwIfAborted()
        await replica.sync(options)
      }),

    delete: (options) =>
      run('delete', options, async ({ members }) => {
        lifetime.signal.throwIfAborted()
        if (members === undefined) {
          throw new WaypostError('not-allowed', "delete: a room's document has no admins", {
            hint: 'It belongs to everyone who may enter the room, so only your server can delete it.',
          })
        }

        await source.resource.closeOnPurpose(members.deleteDocument(options))
      }),

    discardUnsent: async () => {
      // This needs the stored copy, and a replica if files are waiting, but not the edge.
      if (local.vault.id === undefined || local.vault.hasQueuedFiles) {
        lifetime.resource.client?.start()
        await within('discardUnsent', { closed: source.resource.closed }, () =>
          source.whenUnsentWorkIsLoaded(),
        )
      }

      if (source.resource.closed.aborted) {
        throw new WaypostError('closed', 'the document is closed')
      }

      const files = local.vault.hasQueuedFiles ? await source.vault?.loadFiles() : undefined
      const discarding = local.discard(async () => files?.discard())
      await source.resource.closeOnPurpose(discarding, () => local.isDiscarded)
    },
  }
}

/** Runs the call named `what` as soon as we are admitted, and passes the options on to it. */
type RunCall = <Options extends CallOptions, Result>(
  what: string,
  options: Options | undefined,
  call: (engine: Engine, options: Options | undefined) => Promise<Result>,
) => Promise<Result>

function createCallRunners(source: ApplicationDocument, lifetime: Lifetime) {
  const run: RunCall = async (what, options, call) => {
    if (source.engine !== undefined) {
      return call(source.engine, options)
    }

    // The wait for admission and the call itself each get the full `timeoutMs`.
    const { timeoutMs, signal } = options ?? {}
    const limits = { timeoutMs, signal, closed: lifetime.signal }
    lifetime.resource.client?.start()

    return call(await within(what, limits, () => source.whenAdmitted), options)
  }

  /** Most calls are also aborted when the handle closes. */
  const runAbortable: RunCall = async (what, options, call) => {
    try {
      return await lifetime.guard(what, options, (abortable) => run(what, abortable, call))
    } catch (error) {
      // If closing the document has ended the call, report why the document has closed.
      const hasFoundClosed = lifetime.signal.aborted && (error as WaypostError)?.code === 'closed'
      throw hasFoundClosed ? lifetime.signal.reason : error
    }
  }

  return { run, runAbortable }
}
