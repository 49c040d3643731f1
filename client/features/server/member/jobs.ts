// The implementation of each job in protocol/features/server/jobs.ts.

import { PRIORITIES } from '../../../../protocol/core/base/containers/priority-queue.ts'
import { hasErrorCode, WaypostError } from '../../../../protocol/core/base/errors.ts'
import { CHANNEL_NAME_LENGTH_MAX } from '../../../../protocol/core/channels/messages.ts'
import type { BackendHost } from '../../../../protocol/features/server/backend-host.ts'
import {
  DOCUMENT_LOG_BYTES_MAX,
  type Job,
  type JobInput,
  type JobName,
  type JobResult,
  MisuseError,
} from '../../../../protocol/features/server/jobs.ts'
import { MAIL_TTL_MAX_MS } from '../../../../protocol/mail/limits.ts'
import {
  checkChoice,
  checkDuration,
  checkOptions,
  oncePer,
  wallClockMs,
} from '../../../host/index.ts'
import { enrolFromSecrets } from '../add-users.ts'
import { Transport } from '../transport.ts'
import { deletePost, post, readPosts } from './feed-jobs.ts'
import { RoomKeys } from './room-keys.ts'
import { groupSeed, RoomLog } from './room-log.ts'
import type { BackendSession } from './session.ts'

export interface JobContext {
  readonly host: BackendHost
  /** Opens the client if necessary, and keeps it open until `work` has settled. */
  withSession<Result>(work: (session: BackendSession) => Promise<Result>): Promise<Result>
  /**
   * Has the alarm run an idempotent job at this time, and repeat it until it succeeds. Only one job
   * of each name is stored, with the latest input and the earliest time.
   */
  runLater(job: Job, atMs: number): void
}

type Implementations = {
  readonly [Name in JobName]: (
    context: JobContext,
    input: JobInput<Name>,
  ) => Promise<JobResult<Name>>
}

const connectToEdge = ({ host }: JobContext) => new Transport(host.env, { network: host.network })

export const JOBS: Implementations = {
  sendToUser,
  sendToRoom,

  // These parts of adding users take more CPU time than a Worker's request has.
  findUnknownUsers: (context, { userIds }) =>
    connectToEdge(context).callRoute('users/unknown', { userIds }),
  enrolUsers: (context, input) => enrolFromSecrets(connectToEdge(context), input),

  readDocument,
  editDocument,
  compactDocument: (context, { room, request, update }) =>
    withLog(context, room, (log) => log.compact(request, update)),
  deleteDocument,
  undeleteDocument,

  post: feedJob(post),
  readPosts: feedJob(readPosts),
  deletePost: feedJob(deletePost),

  grantRoomKey: (context, request) => getRoomKeys(context).grant(request),
  listHeldRooms: async (context, { userId }) => getRoomKeys(context).listHeldRooms(userId),
  revokeAllRoomKeys: (context, { userId, cause, keep }) =>
    getRoomKeys(context).revokeEverywhere(userId, cause, keep),
  continueRevocation: (context, { userId }) => getRoomKeys(context).continueRevocation(userId),
  revokeOneRoomKey: (context, { userId, room }) => getRoomKeys(context).revokeInRoom(userId, room),
  rotateRoomKeys: (context) => getRoomKeys(context).rotateDue(),
}

// ---- messages -----------------------------------------------------------------------------------

export async function sendToUser(
  context: JobContext,
  { channel, message, userId, options }: JobInput<'sendToUser'>,
): Promise<string> {
  checkArguments({ channel, options }, ['priority', 'ttlMs'])

  return context.withSession(async ({ waypost }) => {
    try {
      const mailOptions = { ...options, to: { userId }, keepForNextLogin: true }
      const { id } = await waypost.channel<unknown>(channel).send(message, mailOptions)
      return id
    } catch (error) {
      if (hasErrorCode(error, 'timeout')) {
        const hint = 'The backend keeps trying, so do not send the message again.'
        throw new WaypostError('timeout', error.message, { hint })
      }

      throw error
    }
  })
}

export async function sendToRoom(
  context: JobContext,
  { channel, message, room, options }: JobInput<'sendToRoom'>,
): Promise<string> {
  checkArguments({ channel, options }, ['priority'])

  return context.withSession(({ rooms }) =>
    rooms.use(room, async (joined) => {
      const { id } = await joined.channel<unknown>(channel).send(message, options)
      return id
    }),
  )
}

/**
 * The client would reject the same arguments, but we could not tell its TypeError from that of a
 * bug. The recipient has been checked by `backend.send()`.
 */
function checkArguments(
  { channel, options }: Pick<JobInput<'sendToUser'>, 'channel' | 'options'>,
  knownOptions: readonly string[],
): void {
  if (typeof channel !== 'string' || channel === '' || channel.length > CHANNEL_NAME_LENGTH_MAX) {
    throw new MisuseError(`send: the channel must have 1 to ${CHANNEL_NAME_LENGTH_MAX} characters`)
  }

  try {
    checkOptions('send', options, knownOptions)
    checkChoice('send: priority', options.priority ?? 'normal', PRIORITIES)
    checkDuration('send: ttlMs', options.ttlMs, MAIL_TTL_MAX_MS)
  } catch (error) {
    throw new MisuseError((error as Error).message)
  }
}

// ---- documents ----------------------------------------------------------------------------------
//
// These jobs only pass updates on, and the caller applies them (../documents.ts). Applying them can
// take very long, and would keep this object from granting and rotating keys in the meantime.

/** With the date `at`, this reads the document as it was then. */
export async function readDocument(
  context: JobContext,
  { room, at }: JobInput<'readDocument'>,
): Promise<JobResult<'readDocument'>> {
  const result = await withLog(context, room, (log) => (at ? log.readAt(at) : log.read()))

  const bytes = result.updates.reduce((sum, { length }) => sum + length, 0)
  if (bytes > DOCUMENT_LOG_BYTES_MAX) {
    throw new WaypostError('too-large', "the document's log is too large for the backend to read", {
      hint: 'Open it in a page as a writer, which compacts the log once the content is under 16 MiB.',
    })
  }

  return result
}

export function editDocument(
  context: JobContext,
  { room, update }: JobInput<'editDocument'>,
): Promise<void> {
  return withLog(context, room, (log) => log.append(update))
}

/** Does nothing if the document is not deleted. */
export async function undeleteDocument(
  context: JobContext,
  { room }: JobInput<'undeleteDocument'>,
): Promise<void> {
  // A week after its deletion, the edge erases a document, and the room gets a new one. We can
  // detect that only until someone edits the new one.
  const state = await withLog(context, room, async (log) =>
    (await log.isUnusedSuccessor()) ? 'erased' : 'live',
  ).catch((error) => {
    throwUnlessDeleted(error)
    return 'deleted' as const
  })

  if (state === 'erased') {
    throw new WaypostError('deleted', "the room's document was deleted more than a week ago", {
      hint: 'The room has a new, empty document.',
    })
  }

  if (state === 'deleted') {
    await getRoomKeys(context).undeleteAndRotate(room, () =>
      context.withSession(async ({ waypost }) => {
        const log = await RoomLog.open(waypost, room, 'undelete')
        log.close()
      }),
    )
  }
}

/** Also resolves if the document has already been deleted. */
export function deleteDocument(
  context: JobContext,
  { room }: JobInput<'deleteDocument'>,
): Promise<void> {
  const remove = () => withLog(context, room, (log) => log.delete())
  return getRoomKeys(context).stopGrantsAndDelete(room, remove).catch(throwUnlessDeleted)
}

function withLog<Result>(
  context: JobContext,
  room: string,
  work: (log: RoomLog) => Promise<Result>,
): Promise<Result> {
  return context.withSession(({ documents }) => documents.use(room, work))
}

function feedJob<Input extends { readonly room: string }, Result>(
  work: (log: RoomLog, input: Input) => Promise<Result>,
) {
  return (context: JobContext, input: Input) =>
    context.withSession(({ feeds }) => feeds.use(input.room, (log) => work(log, input)))
}

function throwUnlessDeleted(error: unknown): void {
  if (!hasErrorCode(error, 'deleted')) {
    throw error
  }
}

// ---- the keys of rooms --------------------------------------------------------------------------
//
// `RoomKeys` has the logic. Only its work on a document needs a session. Most revoked users hold no
// room key, so revoking them touches nothing but the storage.

const getRoomKeys = oncePer(
  (context: JobContext) =>
    new RoomKeys({
      host: context.host,
      nowMs: wallClockMs,
      runCharged: (task) => context.host.runCharged(task),
      wakeAt: (atMs) => context.runLater({ name: 'rotateRoomKeys', input: {} }, atMs),
      hasDocument: (room) => context.withSession(({ waypost }) => RoomLog.exists(waypost, room)),
      withAcl: (room, work) =>
        context.withSession(async ({ waypost }) => {
          const log = await RoomLog.open(waypost, room, 'acl')
          return work(log).finally(() => log.close())
        }),
      // The seed is the secret that all users with this role share until the next rotation.
      deriveSeed: (epoch, role) =>
        context.withSession(({ waypost }) => groupSeed(waypost, epoch, role)),
    }),
)
