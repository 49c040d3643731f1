// The calls with which the application's server acts as a member of its network: it sends messages,
// reads and edits documents, and adds users. They check their arguments here, and leave most of the
// work to the backend's jobs (member/jobs.ts).

import type {
  ChannelName,
  DeclaredClaims,
  DeclaredMessage,
  NameArgument,
} from '../../../protocol/core/base/declarations.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { isReservedName, isRoomName, ROOM_NAME_RULE } from '../../../protocol/core/base/names.ts'
import type { JobInput } from '../../../protocol/features/server/jobs.ts'
import type { Doc } from '../documents/yjs.ts'
import { addUsers, checkTokenUserId, publishUserKeys, type Server } from './add-users.ts'
import type { Transport } from './transport.ts'

/** Someone who is connected to a room. `userId` and `claims` are those that your server gave. */
export interface OnlineUser {
  /** The peer id. */
  readonly id: string
  readonly userId?: string
  readonly claims?: Readonly<DeclaredClaims>
}

/** The options of `backend.send()`. */
export interface BackendSendOptions {
  /** A user, who gets the message as mail, or a room, whose current members get it. */
  readonly to: { readonly userId: string } | { readonly room: string }
  /** How long mail waits for its user. Default: 7 days. */
  readonly ttlMs?: number
  /** Mail of priority `low` causes no push notification. Default: 'normal'. */
  readonly priority?: 'critical' | 'high' | 'normal' | 'low'
}

/** The options of `backend.readDocument()` and `backend.restoreDocument()`. */
export interface BackendVersionOptions {
  /** Names the newest version that the edge still has from this date or earlier. */
  readonly at?: Date
}

/** What your server can do as a member of its network. */
export interface MemberCalls {
  /**
   * Resolves to the users who are connected to a room, each of them once. The room's members do not
   * notice the call.
   *
   * @example
   * const userIds = (await backend.online('board')).map(({ userId }) => userId)
   */
  online(room: string): Promise<OnlineUser[]>
  /**
   * Sends a message. A user gets it on `waypost.channel(channel)`, now or at the next login, which
   * may be the first. The members of a room get it on `room.channel(channel)`. In both cases,
   * `from.userId` is `SERVER_USER_ID`. The call resolves when the message is in the user's mailbox,
   * or has been delivered to the room.
   *
   * If the user has devices, but next logs in with a browser that they have never used, the message
   * gets there only when it is repeated, about a day later. For what must be seen, `post()` to a
   * feed instead.
   *
   * @throws {WaypostError} `not-found` if the user has never logged in, and `env` has no
   * IDENTITY_SECRET. After a `timeout`, mail is still delivered, so do not send it again.
   * @example
   * await backend.send('alerts', { text: 'The build failed' }, { to: { userId: 'bob' } })
   * await backend.send('toasts', 'Deployed', { to: { room: 'board' } })
   */
  send<Message = unknown, Name extends ChannelName = never>(
    channel: NameArgument<Name>,
    message: NoInfer<DeclaredMessage<Name, Message>>,
    options: BackendSendOptions,
  ): Promise<{ id: string }>
  /**
   * Resolves to a copy of a room's document, with all edits that the edge has stored, or of an
   * earlier version. Changing the copy has no effect.
   *
   * @example
   * const cards = (await backend.readDocument('board')).getArray('cards').toJSON()
   */
  readDocument(room: string, options?: BackendVersionOptions): Promise<Doc>
  /**
   * Calls `edit` with a copy of a room's document, and resolves to its result once the edge has
   * stored the changes. If `edit` throws, nothing is changed. Concurrent edits are merged like
   * those of two users: none is lost, but neither sees the other, so this is not a transaction.
   *
   * @throws {WaypostError} the document's errors, such as `quota` or `timeout`. After a
   * `timeout`, the changes may have been stored.
   * @example
   * await backend.editDocument('board', (doc) => doc.getArray('cards').push(['Ship it']))
   */
  editDocument<Result>(room: string, edit: (doc: Doc) => Result): Promise<Awaited<Result>>
  /**
   * Undoes the deletion of a room's document, if it was deleted. With `at`, it then replaces the
   * content with that of an earlier version, for everyone.
   *
   * @throws {WaypostError} `deleted` if the deletion was more than a week ago, and the room's
   * new document is still empty.
   * @example
   * await backend.restoreDocument('board', { at: new Date('2027-03-01T09:00') })
   */
  restoreDocument(room: string, options?: BackendVersionOptions): Promise<void>
  /**
   * Deletes a room's document with its attachments, which the edge erases after a week. Opening it
   * fails with `deleted` until then. Afterwards, the room starts a new, empty document.
   *
   * @example
   * await backend.deleteDocument('board')
   */
  deleteDocument(room: string): Promise<void>
  /**
   * Makes users known before their first login, for pages that connect with `token`. With `auth`,
   * pass `knownUsers` to `authorize` instead. Users who are known already are left as they are.
   *
   * @throws {WaypostError} `not-found` if `env` has no IDENTITY_SECRET.
   * @example
   * await backend.addUsers(['ada', 'bob'])
   */
  addUsers(userIds: readonly string[]): Promise<void>
}

export function memberCalls(transport: Transport, env: object): MemberCalls {
  const server = { transport, identitySecret: Reflect.get(env, 'IDENTITY_SECRET') }
  return {
    online: (room) => transport.callRoute('online', { room }),
    send: (channel, message, options) => send(server, channel, message, options),
    readDocument: (room, options) => readDocument(transport, room, options),
    editDocument: (room, edit) => editDocument(transport, room, edit),
    restoreDocument: (room, options) => restoreDocument(transport, room, options),
    deleteDocument: async (room) =>
      transport.runJob('deleteDocument', parseDocumentArguments(room)),
    addUsers: (userIds) => addUsers(server, userIds),
  }
}

async function send(
  server: Server,
  channel: string,
  message: unknown,
  sendOptions: BackendSendOptions,
): Promise<{ id: string }> {
  const { to, ...options } = sendOptions ?? {}
  const unknownOption = Object.keys(options).find((name) => name !== 'ttlMs' && name !== 'priority')
  if (unknownOption !== undefined) {
    throw new TypeError(`send: unknown option '${unknownOption}'; use to, ttlMs or priority`)
  }

  const { userId, room } = (to ?? {}) as { userId?: string; room?: string }
  if (room !== undefined && userId === undefined) {
    checkRoomName(room)
    const id = await server.transport.runJob('sendToRoom', { channel, message, room, options })
    return { id }
  }

  if (userId !== undefined && room === undefined) {
    checkTokenUserId('send', userId)
    const id = await sendToUser(server, { channel, message, userId, options })
    return { id }
  }

  throw new TypeError('send: `to` must be either { userId } or { room }')
}

/**
 * Sends mail to a user. If the user has never logged in, we publish the user's keys and try again.
 */
async function sendToUser(server: Server, mail: JobInput<'sendToUser'>): Promise<string> {
  try {
    return await server.transport.runJob('sendToUser', mail)
  } catch (error) {
    if (!(error instanceof WaypostError && error.reason === 'user-unknown')) {
      throw error
    }
  }

  await publishUserKeys(server, [mail.userId])
  return server.transport.runJob('sendToUser', mail)
}

export function checkRoomName(room: string): void {
  if (typeof room !== 'string' || !isRoomName(room) || isReservedName(room)) {
    throw new TypeError(`invalid room name: ${JSON.stringify(room)}. ${ROOM_NAME_RULE}`)
  }
}

/** Validates the arguments that name a document and, optionally, one of its earlier versions. */
function parseDocumentArguments(
  room: string,
  options: BackendVersionOptions = {},
): JobInput<'readDocument'> {
  checkRoomName(room)

  // We check the options strictly. If a caller passed a Date in place of `{ at }`, or misspelled
  // `at`, the call would otherwise silently use the latest version.
  const { at, ...otherOptions } = options
  const isDate = at instanceof Date && at.getTime() >= 0
  const hasUnknownOptions = options instanceof Date || Object.keys(otherOptions).length > 0
  const hasInvalidDate = 'at' in options && !isDate
  if (hasUnknownOptions || hasInvalidDate) {
    throw new TypeError('name a version of a document with `{ at }`, which must be a valid Date')
  }

  return { room, at }
}

/** A server that never touches a document should not have to evaluate Yjs. */
const loadDocuments = () => import('./documents.ts')

async function readDocument(
  transport: Transport,
  room: string,
  options?: BackendVersionOptions,
): Promise<Doc> {
  const version = parseDocumentArguments(room, options)
  const documents = await loadDocuments()
  return documents.read(transport, version)
}

async function editDocument<Result>(
  transport: Transport,
  room: string,
  edit: (doc: Doc) => Result,
): Promise<Awaited<Result>> {
  if (typeof edit !== 'function') {
    throw new TypeError('editDocument: pass a function that changes the document')
  }

  checkRoomName(room)
  const documents = await loadDocuments()
  return documents.edit(transport, room, edit)
}

async function restoreDocument(
  transport: Transport,
  room: string,
  options?: BackendVersionOptions,
): Promise<void> {
  const { at } = parseDocumentArguments(room, options)
  await transport.runJob('undeleteDocument', { room })

  if (at !== undefined) {
    const documents = await loadDocuments()
    await documents.restore(transport, room, at)
  }
}
