// Describes what an application allows a user to do, and checks requests against those permissions.
//
// A closed edge gets each user's `Access` from their token, or from the application's `authorize`
// hook. `accessProblem` validates that object, and `findDenial` compares it with what a request
// wants to do.

import type { DeclaredClaims } from '../base/declarations.ts'
import { DEFAULT_NETWORK, isNetworkName } from '../base/names.ts'
import { SERVER_USER_ID } from './server-user.ts'
import { WITHHELD } from './withheld.ts'

export const RIGHTS = ['join', 'send', 'presence', 'mail', 'dht'] as const
export type Right = (typeof RIGHTS)[number]

/**
 * What a user may do on a closed edge. Omitting a list allows everything, while an empty list
 * allows nothing.
 *
 * @example
 * const access: Access = { userId: 'ada', rooms: ['team-*'], readOnly: ['team-news'] }
 */
export interface Access {
  /** Other members of the user's rooms see this as `peer.userId`. */
  readonly userId?: string | undefined
  /**
   * When the user logged in, which identifies the login. The edge refuses the tokens of a login
   * that has ended, for example because its device was removed.
   */
  readonly loggedInAt?: Date | undefined
  /** JSON data that other members see as `peer.claims`. */
  readonly claims?: Readonly<DeclaredClaims> | undefined
  /**
   * The only network in which this access is valid, such as that of the user's company. A closed
   * edge serves it without any further setting. Default: 'default'.
   */
  readonly network?: string | undefined
  /** The rooms and topics that the user may join, as names or as prefixes such as `team-*`. */
  readonly rooms?: readonly string[] | undefined
  /**
   * The shared documents that the user may open, by `document.id`. The user must also be a member,
   * or know the password.
   */
  readonly documents?: readonly string[] | undefined
  /**
   * The rooms and topics in which the user may receive but not send, as names or prefixes, and the
   * ids of the documents that the user may read but not edit. By default there are none.
   */
  readonly readOnly?: readonly string[] | undefined
  /**
   * The rooms in whose feeds the user may delete anyone's posts, as names or prefixes. By default
   * there are none.
   */
  readonly moderates?: readonly string[] | undefined
  /**
   * What the user may do: `join` rooms, `send` in them, share a `presence`, use `mail`, and use the
   * `dht`. By default, all of these.
   */
  readonly rights?: readonly ('join' | 'send' | 'presence' | 'mail' | 'dht')[] | undefined
  /**
   * Whether the token can replace the user's identity, which cannot be undone. By default it can
   * only if it has no `rooms`, `documents`, `readOnly` or `rights`.
   */
  readonly mayReplaceIdentity?: boolean | undefined
  /** When the access ends. For a token, the default is one hour from now. */
  readonly expiresAt?: Date | undefined
  /**
   * When the access was granted. For a token, the default is now. Removing one of a user's devices
   * revokes all access from before.
   */
  readonly issuedAt?: Date | undefined
}

/** The part of an access that decides the user's role in each room. */
export type RoomAccess = Pick<Access, 'rooms' | 'readOnly' | 'rights'>

/** The `aud` claim of tokens created by `createToken`. */
export const DEFAULT_AUDIENCE = 'waypost'
/** HS256 needs a key of 256 bits (RFC 7518, section 3.2). */
export const TOKEN_SECRET_LENGTH_MIN = 32
/**
 * Maximum length of a token. A client's first request carries both its token and its pass request,
 * and the two must fit into 16 KiB of headers.
 */
export const TOKEN_LENGTH_MAX = 4_096
/**
 * The size limit for `userId` and `claims` as JSON. It is small because a joining peer receives
 * this data for each of up to 1,000 members.
 */
export const USER_BYTES_MAX = 512

// ---- validating an access -----------------------------------------------------------------------

interface FieldRule {
  /** Completes the error message "NAME must be …". */
  readonly expected: string
  isValid(value: unknown): boolean
}

const DATE: FieldRule = {
  expected: 'a Date',
  isValid: (value) => value instanceof Date && !Number.isNaN(value.getTime()),
}
const NETWORK: FieldRule = {
  expected: 'the name of a network',
  isValid: (value) => typeof value === 'string' && isNetworkName(value),
}
const STRING_LIST: FieldRule = { expected: 'a list of strings', isValid: isStringList }
const RIGHTS_LIST: FieldRule = {
  expected: `a list of ${RIGHTS.join(', ')}`,
  isValid: (value) => isStringList(value) && value.every((name) => RIGHTS.includes(name as Right)),
}

const FIELDS = new Map<string, FieldRule>([
  ['userId', { expected: 'a string', isValid: (value) => typeof value === 'string' }],
  ['loggedInAt', DATE],
  ['claims', { expected: 'an object', isValid: isPlainObject }],
  ['network', NETWORK],
  ['rooms', STRING_LIST],
  ['documents', STRING_LIST],
  ['readOnly', STRING_LIST],
  ['moderates', STRING_LIST],
  ['rights', RIGHTS_LIST],
  ['mayReplaceIdentity', { expected: 'a boolean', isValid: (value) => typeof value === 'boolean' }],
  ['expiresAt', DATE],
  ['issuedAt', DATE],
])

function isStringList(value: unknown): value is string[] {
  return Array.isArray(value) && value.every((item) => typeof item === 'string')
}

/**
 * Accepts only plain objects. A `Response` or an `Error` has no enumerable fields, so it would
 * otherwise pass as an empty `Access`, which allows everything.
 */
function isPlainObject(value: unknown): value is object {
  return Object.prototype.toString.call(value) === '[object Object]'
}

/**
 * Explains why a value is not a valid `Access`. Unknown fields are errors, because a list with a
 * misspelt name would be ignored, and would then restrict nothing.
 */
export function accessProblem(
  value: unknown,
  { ignoredFields = [] }: { readonly ignoredFields?: readonly (string | undefined)[] } = {},
): string | undefined {
  if (!isPlainObject(value)) {
    return 'the access must be an object'
  }

  const fields = Object.entries(value).filter(([name]) => !ignoredFields.includes(name))
  for (const [name, field] of fields) {
    const rule = FIELDS.get(name)
    if (rule === undefined) {
      return `unknown field '${name}'; use ${[...FIELDS.keys()].join(', ')}`
    }

    if (field !== undefined && !rule.isValid(field)) {
      return `${name} must be ${rule.expected}`
    }
  }

  const { userId }: Access = value
  if (typeof userId === 'string' && !userId.isWellFormed()) {
    return 'userId must not contain a lone surrogate'
  }

  if (userId === SERVER_USER_ID) {
    return `the userId '${SERVER_USER_ID}' is reserved for the application's server`
  }

  const userBytes = new TextEncoder().encode(userJson(value)).length
  if (userBytes > USER_BYTES_MAX) {
    return `userId and claims must have at most ${USER_BYTES_MAX} bytes as JSON`
  }

  return undefined
}

/** Returns the part of an access that the other members of a room see. */
export function userJson({ userId, claims }: Access): string {
  return JSON.stringify({ userId, claims })
}

// ---- checking a request against an access -------------------------------------------------------

/** What a request wants to do. */
export interface AccessNeed {
  readonly network: string
  readonly room?: string | undefined
  readonly document?: string | undefined
  /** Undefined if any one right is enough. */
  readonly right: Right | undefined
}

/**
 * The reasons for a denial that a new token may fix. The edge sends them with the code
 * `token-expired`.
 */
export const EXPIRED = { token: 'the token has expired', access: 'the access has expired' }

/** A socket's close reason has 123 bytes, so a longer name would cut off the advice. */
const SHOWN_ROOM_LENGTH_MAX = 28

function roomDenial(room: string): string {
  const isTooLong = room.length > SHOWN_ROOM_LENGTH_MAX
  const shown = isTooLong ? `${room.slice(0, SHOWN_ROOM_LENGTH_MAX - 3)}...` : room

  return `${WITHHELD.room} '${shown}'; add it to \`rooms\` in your login handler or token`
}

/** Returns the reason why the access does not allow the request, or undefined if it does. */
export function findDenial(
  access: Access,
  { network, room, document, right }: AccessNeed,
  nowMs: number,
): string | undefined {
  if (access.expiresAt !== undefined && access.expiresAt.getTime() <= nowMs) {
    return EXPIRED.access
  }

  if (!isForNetwork(access, network)) {
    return 'the user may not use this network; name it as `network` in the token'
  }

  if (room !== undefined && !matches(access.rooms, room)) {
    return roomDenial(room)
  }

  if (document !== undefined && !matches(access.documents, document)) {
    return WITHHELD.document
  }

  if (right === undefined) {
    return access.rights?.length === 0 ? 'the user has no rights' : undefined
  }

  return matches(access.rights, right) ? undefined : `the user lacks the right '${right}'`
}

/** An access that names no network is for the default one, and not for all of them. */
export function isForNetwork(access: Access, network: string): boolean {
  return (access.network ?? DEFAULT_NETWORK) === network
}

/**
 * Returns true if the user may only receive in the room, or only read the document. A prefix that
 * is meant for rooms could match a document's random id by accident, so only the whole id or `*`
 * matches a document.
 */
export function isReadOnly(
  { readOnly = [] }: Access,
  { room, document }: Partial<AccessNeed>,
): boolean {
  if (document !== undefined) {
    return readOnly.includes(document) || readOnly.includes('*')
  }

  return room !== undefined && matches(readOnly, room)
}

/** Tests a name against a list of names and `prefix*` patterns. A missing list allows any name. */
export function matches(patterns: readonly string[] | undefined, name: string): boolean {
  const matchesName = (pattern: string) =>
    pattern.endsWith('*') ? name.startsWith(pattern.slice(0, -1)) : pattern === name

  return patterns?.some(matchesName) ?? true
}

/** The request that the `authorize` hook is asked to allow or deny. */
export interface AccessRequest {
  /**
   * The peer's id, which the peer has authenticated with its key. It is empty for clients of other
   * libraries.
   */
  readonly peer: string
  readonly network: string
  /** The room or topic. It is undefined for mail, documents, the DHT and TURN credentials. */
  readonly room?: string | undefined
  /**
   * The id of the shared document. It is undefined for everything else, including the user's own
   * list of documents.
   */
  readonly document?: string | undefined
  /** The result of the client's `token()`. */
  readonly token?: string | undefined
  /** The access granted by the verified token, if the edge has TOKEN_SECRET or TOKEN_JWKS_URL. */
  readonly access?: Access | undefined
}

/**
 * A shared document's scope is this prefix followed by its id. Access checks and tokens use the
 * scope where a room would use its name. The name of the hidden room in which the document's
 * members meet starts with the scope too, so one decision covers both.
 */
export const DOCUMENT_SCOPE = 'waypost/document:'

/** Returns the id of the document that a scope or a hidden room belongs to. */
export function parseDocumentScope(room: string | undefined): string | undefined {
  if (!room?.startsWith(DOCUMENT_SCOPE)) {
    return undefined
  }

  const [id] = room.slice(DOCUMENT_SCOPE.length).split('/')
  return id
}
