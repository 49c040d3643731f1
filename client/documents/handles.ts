// Builds the *handles* that `openDocument()` and `openPrivateDocument()` return. Each call gets its
// own, and all handles on a document share one `ApplicationDocument`.
//
// The application can edit the Y.Doc at once, but calls that need the network wait for the
// *engine*. That consists of `document`, which keeps the Y.Doc in sync, and `registry`, which
// tracks all open documents. A handle's *lifetime* holds its listeners, and gives it its `state`,
// `error`, `signal` and `on`.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import {
  type CallOptions,
  type Handle,
  OpenHandle,
  oncePer,
  type Room,
  shareResource,
  type Waypost,
  within,
} from '../core/index.ts'
import { delayClose, getOpenHandle, getOpenRoom } from '../core/internals.ts'
import type {
  DocumentMembers,
  DocumentOptions,
  PrivateDocument,
  PrivateDocumentEvents,
  PrivateDocumentOptions,
  RoomDocument,
  SharedDocument,
} from './api.ts'
import { ApplicationDocument } from './application-document.ts'
import {
  checkSettings,
  type DocumentSettings,
  type DocumentTarget,
  parseTarget,
} from './arguments.ts'
import { loadCalls } from './load.ts'
import { PRESENCE_EVENTS } from './presence.ts'
import type { SyncEngine } from './sync-engine.ts'

type Lifetime = OpenHandle<PrivateDocumentEvents>

/** Runs the call named `what` as soon as there is an engine, and passes the options on to it. */
type RunCall = <Options extends CallOptions, Result>(
  what: string,
  options: Options | undefined,
  call: (engine: SyncEngine, options: Options | undefined) => Promise<Result>,
) => Promise<Result>

const NO_PEERS = [] as const

const documentsByHandle = new WeakMap<object, ApplicationDocument>()

/** A client's private documents, with the key of each, so that a URL finds one that is open. */
const getPrivateKeys = oncePer((_: Waypost) => new Map<ApplicationDocument, string>())

/** Returns what is behind a handle that the application has passed to the function `caller`. */
export function getApplicationDocument(handle: object, caller: string): ApplicationDocument {
  const document = documentsByHandle.get(handle)
  if (document === undefined) {
    throw new TypeError(`${caller}: the first argument must be a document, from openDocument()`)
  }

  return document
}

export function createRoomDocument<Presence extends object>(
  room: Room<Presence>,
  options: DocumentOptions,
): RoomDocument<Presence> {
  const { waypost, name, password } = getOpenRoom(room, 'openDocument')
  const settings = checkSettings('openDocument', options)
  const target = { room: name, password }

  const { source, lifetime } = addHandle(waypost, JSON.stringify(target), target, settings)
  const released = new AbortController()
  const handle = exposeHandle(source, lifetime, options, { room }, () => released.abort())

  getOpenHandle(room, 'openDocument').follow(released.signal, ({ state, error }) => {
    if (state !== 'closed') {
      source.setRoomOffline(state !== 'online')
    } else if (error !== undefined && source.isInUse) {
      // An editor may still be attached, so the document keeps saving until it is closed.
      lifetime.setState('closed', error)
    } else {
      const closing = lifetime.close(error).then(() => source.reportEarlyLoss())
      delayClose(room, closing)
    }
  })

  return handle
}

export function createPrivateDocument(
  waypost: Waypost,
  nameOrUrl: string,
  options: PrivateDocumentOptions,
): PrivateDocument {
  const target = parseTarget('openPrivateDocument', nameOrUrl)
  const settings = checkSettings('openPrivateDocument', options, target.url)

  const keys = getPrivateKeys(waypost)
  const id = target.url && toBase64url(target.url.id)
  const sameDocument = [...keys].find(([open]) => id !== undefined && open.engine && open.id === id)
  const key = sameDocument?.[1] ?? JSON.stringify(target)

  const { source, lifetime } = addHandle(waypost, key, target, settings)
  if (!keys.has(source) && !lifetime.signal.aborted) {
    keys.set(source, key)
    lifetime.resource.closed.addEventListener('abort', () => keys.delete(source))
  }

  const { presence } = source
  for (const event of PRESENCE_EVENTS) {
    const forward = (value: object) => lifetime.listeners.emit(event, value as never)
    lifetime.addCleanup(presence.events.add(event, forward))
  }

  if (options.presence !== undefined) {
    presence.update(options.presence)
  }

  return exposeHandle(source, lifetime, options, {
    get url() {
      return source.url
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
    members: createMemberCalls(source, createAbortableRunner(source, lifetime)),
  })
}

function addHandle(
  waypost: Waypost,
  key: string,
  target: DocumentTarget,
  settings: DocumentSettings,
) {
  const { resource, instance: source } = shareResource<PrivateDocumentEvents, ApplicationDocument>(
    waypost,
    {
      title: 'the document',
      key: `documents ${key}`,
      events: target.room === undefined ? ['status', 'members', ...PRESENCE_EVENTS] : ['status'],

      // A later call fails if it passes other values for these options than the first.
      settings: { version: settings.schema, doc: settings.options.doc },
      create: (created, predecessor) =>
        new ApplicationDocument(waypost, target, settings, created, predecessor),
    },
  )

  const isLaterCall = resource.handles.size > 0
  const lifetime = new OpenHandle(resource)

  if (isLaterCall && (settings.initial || target.url?.invitationSeed)) {
    const applying = Promise.all([source.whenAdmitted, loadCalls()]).then(([engine, code]) =>
      code.applyLaterCall(engine, target, settings),
    )
    applying.catch((error) => lifetime.close(error))

    // A preview must not wait for the engine, which may need the network to start.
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
  // After a failure has closed the document, an editor may be attached, so `saved` goes on
  // changing.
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
  documentsByHandle.set(handle, source)

  return handle
}

function createCommonApi(
  source: ApplicationDocument,
  lifetime: Lifetime,
): Omit<SharedDocument, keyof Handle> {
  const runAbortable = createAbortableRunner(source, lifetime)

  return {
    doc: source.doc,
    get id() {
      return source.id
    },
    get role() {
      return source.role
    },
    get saved() {
      return source.saved
    },
    versionAt: (date, options) =>
      runAbortable('versionAt', options, ({ document }, abortableOptions) =>
        document.versionAt(date, abortableOptions),
      ),
    restore: (version, options) =>
      runAbortable('restore', options, ({ document }, abortableOptions) =>
        document.restore(version, abortableOptions),
      ),
    attach: (file, options) =>
      runAbortable('attach', options, ({ document }, abortableOptions) =>
        document.files.attach(file, abortableOptions),
      ),
    detach: (attachment, options) =>
      runAbortable('detach', options, ({ document }, abortableOptions) =>
        document.files.detach(attachment, abortableOptions),
      ),
    ...createCallsThatSurviveClosing(createCallRunner(source, lifetime), lifetime),
  }
}

function createCallRunner(source: ApplicationDocument, lifetime: Lifetime): RunCall {
  return async (what, options, call) => {
    if (source.engine !== undefined) {
      return call(source.engine, options)
    }

    // The wait for the engine and the call itself each get the full `timeoutMs`.
    const { timeoutMs, signal } = options ?? {}
    lifetime.resource.client?.start()

    const limits = { timeoutMs, signal, closed: lifetime.signal }
    return call(await within(what, limits, () => source.whenAdmitted), options)
  }
}

/** Most calls are also aborted when the document is closed. `guard` adds that to their `signal`. */
function createAbortableRunner(source: ApplicationDocument, lifetime: Lifetime): RunCall {
  const run = createCallRunner(source, lifetime)

  return async (what, options, call) => {
    try {
      return await lifetime.guard(what, options, (abortable) => run(what, abortable, call))
    } catch (error) {
      // If closing the document has ended the call, report why the document has closed.
      const hasFoundClosed = lifetime.signal.aborted && (error as WaypostError)?.code === 'closed'
      throw hasFoundClosed ? lifetime.signal.reason : error
    }
  }
}

function createMemberCalls(source: ApplicationDocument, runAbortable: RunCall): DocumentMembers {
  return {
    list: () => source.engine?.document.members.list() ?? [],
    add: (who, role, options) =>
      runAbortable('add', options, ({ document }, abortableOptions) =>
        document.members.add(who, role, abortableOptions),
      ),
    invite: (role, options) =>
      runAbortable('invite', options, ({ document }, abortableOptions) =>
        document.members.invite(role, abortableOptions),
      ),
    remove: (who, options) =>
      runAbortable('remove', options, ({ document }, abortableOptions) =>
        document.members.remove(who, abortableOptions),
      ),
  }
}

/**
 * Closing does not abort these calls. A pending `sync()` should still succeed while
 * `close()` uploads the last edits, and `delete()` and `discardUnsent()` close the document
 * themselves.
 */
function createCallsThatSurviveClosing(
  run: RunCall,
  lifetime: Lifetime,
): Pick<SharedDocument, 'sync' | 'delete' | 'discardUnsent'> {
  return {
    sync: (options) =>
      run('sync', options, async ({ document }) => {
        lifetime.signal.throwIfAborted()
        await document.sync(options)
      }),
    delete: (options) =>
      run('delete', options, async ({ document, registry }) => {
        lifetime.signal.throwIfAborted()
        await document.delete(options)
        await registry.erasures.finished()
      }),
    discardUnsent: () =>
      run('discardUnsent', {}, ({ document, registry }) => registry.discardUnsent(document)),
  }
}
