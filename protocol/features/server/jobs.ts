// Defines the backend's jobs. Both a job and its outcome are encoded as CBOR, so the Worker that
// passes them on need not look inside them.

import type { RoomAccess } from '../../core/access/access.ts'
import type { Priority } from '../../core/base/containers/priority-queue.ts'
import { type ErrorCode, type ErrorReason, WaypostError } from '../../core/base/errors.ts'
import { decodeCbor, encodeCbor } from '../../core/base/formats/cbor.ts'
import { MIB } from '../../core/base/units.ts'
import type { Payer } from '../../core/edge/allowance/payer.ts'
import type { PostFields } from '../documents/feeds/posts.ts'
import type { RoomKey, RoomKeyRequest } from '../documents/room-key.ts'
import type { CheckpointRequest, DocumentLog } from '../documents/room-log.ts'
import type { RevocationCause } from './key-holders.ts'

/** The input and the result of each job. client/features/server/member/jobs.ts implements them. */
export interface Jobs {
  /** Returns those of the users who are not in the user directory. */
  findUnknownUsers(input: { readonly userIds: readonly string[] }): string[]
  /** Only for a server in the edge's own Worker, because `secret` is the user's identity secret. */
  enrolUsers(input: {
    readonly users: readonly { readonly userId: string; readonly secret: string }[]
  }): void
  /** Returns the decrypted updates of a room's document, which the caller applies. */
  readDocument(input: DocumentAt): DocumentLog
  /**
   * The result of `readDocument` may ask the caller to merge the updates into one. This job offers
   * that merged `update` to the edge, which may no longer want it.
   */
  compactDocument(input: {
    readonly room: string
    readonly request: CheckpointRequest
    readonly update: Uint8Array
  }): void
  undeleteDocument(input: { readonly room: string }): void
  deleteDocument(input: { readonly room: string }): void
  editDocument(input: { readonly room: string; readonly update: Uint8Array }): void
  post(input: RoomFeed & { readonly content: unknown }): { id: string; number: number }
  /** Each `content` is an encoded body, because a member could nest it too deeply for a result. */
  readPosts(
    input: RoomFeed & { readonly options: { before?: number | undefined; limit?: number } },
  ): { posts: (PostFields & { content: Uint8Array })[]; count: number; before: number | undefined }
  deletePost(input: RoomFeed & { readonly id: string; readonly number: number }): void
  /** Returns the key of a room's document. */
  grantRoomKey(input: RoomKeyGrant): RoomKey
  /** Returns the rooms whose current key the user has. */
  listHeldRooms(input: { readonly userId: string }): string[]
  /** Rotates the keys that the user has, except for those that `keep` still allows. */
  revokeAllRoomKeys(input: {
    readonly userId: string
    readonly cause: RevocationCause
    readonly keep?: RoomAccess | undefined
  }): { readonly isDone: boolean }
  /** Does more of the rotations that `revokeAllRoomKeys` has left. Repeat it until it is done. */
  continueRevocation(input: { readonly userId: string }): { readonly isDone: boolean }
  /** Has one room's key rotated, because the user has been refused access to that room. */
  revokeOneRoomKey(input: { readonly userId: string; readonly room: string }): void
  /** Finishes the rotations that were postponed or interrupted. */
  rotateRoomKeys(input: Record<string, never>): void
  /** Returns the message's id. */
  sendToUser(input: Message & { readonly userId: string }): string
  /** Returns the message's id. */
  sendToRoom(input: Message & { readonly room: string }): string
}

interface RoomFeed {
  readonly room: string
  readonly feed: string
}

interface DocumentAt {
  readonly room: string
  /** Set this to read the document as it was at an earlier time. */
  readonly at?: Date | undefined
}

interface RoomKeyGrant extends RoomKeyRequest {
  readonly room: string
  readonly userId: string | undefined
  readonly role: RoomKey['role']
  /** Pays for creating the room's document. */
  readonly payer: Payer
}

interface Message {
  readonly channel: string
  readonly message: unknown
  readonly options: { readonly ttlMs?: number; readonly priority?: Priority }
}

/**
 * Maximum number of users in one job. Adding a user takes about five calls to other Durable
 * Objects, and Cloudflare allows 1,000 such calls per request.
 */
export const USERS_PER_JOB_MAX = 100

export type JobName = keyof Jobs
export type JobInput<Name extends JobName> = Parameters<Jobs[Name]>[0]
export type JobResult<Name extends JobName> = ReturnType<Jobs[Name]>

export interface Job<Name extends JobName = JobName> {
  readonly name: Name
  readonly input: JobInput<Name>
}

/** A larger job is refused with `too-large`. A Durable Object accepts calls of up to 32 MiB. */
export const JOB_BYTES_MAX = 16 * MIB
/** The largest result of `readDocument`. A Durable Object can return up to 32 MiB. */
export const DOCUMENT_LOG_BYTES_MAX = 31 * MIB

/** Errors are sent as values, because a call to a Durable Object keeps only their message. */
type Outcome =
  | { readonly kind: 'done'; readonly result: unknown }
  /** The caller has passed a wrong argument, and gets a TypeError. */
  | { readonly kind: 'misused'; readonly message: string }
  | {
      readonly kind: 'failed'
      readonly code: ErrorCode
      readonly reason: ErrorReason | undefined
      readonly message: string
      readonly hint: string
      readonly retryAfterMs: number | undefined
    }

// Our CBOR functions work on a sequence of values. `label` names the value in error messages.
const encodeValue = (value: unknown, label: string) => encodeCbor([value], label)
const decodeValue = (bytes: Uint8Array) => decodeCbor(bytes)[0]

export function encodeJob<Name extends JobName>(job: Job<Name>): Uint8Array<ArrayBuffer> {
  return encodeValue(job, job.name)
}

/** Jobs come only from the application's server and from the Worker, so they are trusted. */
export function decodeJob(bytes: Uint8Array): Job {
  return decodeValue(bytes) as Job
}

export function encodeResult(result: unknown): Uint8Array<ArrayBuffer> {
  return encodeOutcome({ kind: 'done', result })
}

/** A job throws this if its caller has passed a wrong argument. Any other TypeError is our bug. */
export class MisuseError extends TypeError {}

/** Encodes an error for the caller, or throws it again if it is of an unexpected class. */
export function encodeFailure(error: unknown): Uint8Array<ArrayBuffer> {
  if (error instanceof WaypostError) {
    const { code, reason, message, hint, retryAfterMs } = error
    return encodeOutcome({ kind: 'failed', code, reason, message, hint, retryAfterMs })
  }

  if (error instanceof MisuseError) {
    return encodeOutcome({ kind: 'misused', message: error.message })
  }

  throw error
}

function encodeOutcome(outcome: Outcome): Uint8Array<ArrayBuffer> {
  // We copy the bytes, because returning a view from a Durable Object would send the whole buffer
  // behind it.
  return encodeValue(outcome, 'the outcome of a job').slice()
}

/** Returns the result of a job, or throws its error. */
export function decodeJobResult<Name extends JobName>(bytes: Uint8Array): JobResult<Name> {
  const outcome = decodeValue(bytes) as Outcome
  switch (outcome.kind) {
    case 'done':
      return outcome.result as JobResult<Name>

    case 'misused':
      throw new TypeError(outcome.message)

    case 'failed': {
      const { code, reason, message, hint, retryAfterMs } = outcome
      throw new WaypostError(code, message, {
        reason,
        hint,
        ...(retryAfterMs !== undefined && { retryAfterMs }),
      })
    }
  }
}
