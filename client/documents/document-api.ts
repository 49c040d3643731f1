// Builds the methods and properties of the object that `openDocument()` returns.
//
// The application can get that object before the client has started (early-handle.ts). It can edit
// the Y.Doc (`doc`) at once, but calls that need the network wait for the *engine*. That consists
// of `document`, which keeps the Y.Doc in sync, and `registry`, which tracks all open documents.
// The object's *lifetime* holds its listeners, and has the signal that aborts when it closes.

import type { Doc } from 'yjs'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { type CallOptions, type Handle, type OpenHandle, within } from '../core/index.ts'
import type { DocumentEvents, DocumentMembers, Role, SharedDocument } from './api.ts'
import { type DocumentPresence, PRESENCE_EVENTS } from './presence.ts'
import type { SyncEngine } from './sync-engine.ts'

export const DOCUMENT_EVENTS = ['status', 'members', ...PRESENCE_EVENTS] as const

/** The lifetime adds the rest, such as `state`, `on` and `close`. */
export type DocumentApi = Omit<SharedDocument, keyof Handle>

/** What the object shows, and where its calls go. */
export interface DocumentSource {
  readonly id: string
  readonly doc: Doc
  readonly url: string
  readonly role: Role | undefined
  readonly saved: 'memory' | 'device' | 'edge'
  readonly presence: DocumentPresence
  /** This is a promise until the client has started and opened the document. */
  readonly engine: SyncEngine | Promise<SyncEngine>
}

type Lifetime = OpenHandle<DocumentEvents>

/** Runs the call named `what` as soon as there is an engine, and passes the options on to it. */
type RunCall = <Options extends CallOptions, Result>(
  what: string,
  options: Options | undefined,
  call: (engine: SyncEngine, options: Options | undefined) => Promise<Result>,
) => Promise<Result>

const NO_PEERS = [] as const

export function createDocumentApi(source: DocumentSource, lifetime: Lifetime): DocumentApi {
  const { id, doc, url, presence } = source
  const run = createCallRunner(source, lifetime)

  // Most calls are also aborted when the document is closed. `guard` adds that to their `signal`.
  const runAbortable: RunCall = async (what, options, call) => {
    try {
      return await lifetime.guard(what, options, (abortable) => run(what, abortable, call))
    } catch (error) {
      // If closing the document has ended the call, report why the document has closed.
      const hasFoundClosed = lifetime.signal.aborted && (error as WaypostError)?.code === 'closed'
      throw hasFoundClosed ? lifetime.signal.reason : error
    }
  }

  forwardPresenceEvents(presence, lifetime)

  return {
    id,
    doc,
    url,
    get role() {
      return source.role
    },
    get saved() {
      return source.saved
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
    updatePresence(changes) {
      lifetime.signal.throwIfAborted()
      presence.update(changes)
    },
    members: createMemberCalls(source, runAbortable),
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
    ...createCallsThatSurviveClosing(run, lifetime),
  }
}

function createCallRunner(source: DocumentSource, lifetime: Lifetime): RunCall {
  return async (what, options, call) => {
    const { engine } = source
    if (!(engine instanceof Promise)) {
      return call(engine, options)
    }

    // The wait for the engine and the call itself each get the full `timeoutMs`.
    const limits = {
      timeoutMs: options?.timeoutMs,
      signal: options?.signal,
      closed: lifetime.signal,
    }
    const startedEngine = await within(what, limits, () => engine)
    return call(startedEngine, options)
  }
}

function forwardPresenceEvents({ events }: DocumentPresence, lifetime: Lifetime): void {
  for (const event of ['join', 'leave', 'update'] as const) {
    lifetime.addCleanup(events.add(event, (peer) => lifetime.listeners.emit(event, peer)))
  }

  // This event carries our own presence rather than a peer, so its type does not fit the loop.
  lifetime.addCleanup(
    events.add('presence', (presence) => lifetime.listeners.emit('presence', presence)),
  )
}

function createMemberCalls(source: DocumentSource, runAbortable: RunCall): DocumentMembers {
  return {
    list: () => (source.engine instanceof Promise ? [] : source.engine.document.members.list()),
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
): Pick<DocumentApi, 'sync' | 'delete' | 'discardUnsent'> {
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
