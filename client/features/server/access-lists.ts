// Fits an application's lists of rooms and documents into tokens, however long they are.
//
// Short lists go into the *shared token*, with which a page makes all of its requests. A long list
// or a function does not. The page then names the scopes that it wants, and gets a *scoped token*
// for each, which grants exactly that room or document.

import {
  type Access,
  accessProblem,
  isReadOnly,
  matches,
  parseDocumentScope,
} from '../../../protocol/core/access/access.ts'
import { SCOPES_PER_REQUEST_MAX } from '../../../protocol/core/access/login.ts'

/**
 * Names of rooms, or prefixes such as `team-*`. A function gets up to 50 rooms that are wanted, and
 * returns those that belong on the list.
 */
export type RoomList =
  readonly string[] | ((wanted: string[]) => readonly string[] | Promise<readonly string[]>)

const ROOM_LISTS = ['rooms', 'readOnly', 'moderates'] as const

/** The lists as a token has them. */
export type Lists = Pick<Access, (typeof ROOM_LISTS)[number] | 'documents'>

/** The lists as the application passes them. */
export interface GivenLists extends Pick<Lists, 'documents'> {
  /** The rooms and topics that the user may join. By default, all of them. */
  readonly rooms?: RoomList | undefined
  /**
   * The rooms and topics in which the user may receive but not send. A list, but not a function, can
   * also have the ids of private documents that the user may read but not edit. By default there are none.
   */
  readonly readOnly?: RoomList | undefined
  /** The rooms in whose feeds the user may delete anyone's posts. By default there are none. */
  readonly moderates?: RoomList | undefined
}

/** What is left of a token's 4,096 characters beside the largest user and the other fields. */
const LISTS_BYTES_MAX = 2_000

/** The edge accepts a revocation of 1 MiB. This leaves room for the last batch of names. */
const KEPT_BYTES_MAX = 900_000

/**
 * Stands for the names that the shared token leaves out. It matches nothing, but unlike an empty
 * list it still lets the user look up the people whom they meet.
 */
const LEFT_OUT = ['']

const DOCUMENT_ID = /^[\w-]{43}$/

/** Like `accessProblem`, but allows functions for the lists of rooms. */
export function givenAccessProblem(access: GivenLists, ignoredField?: string): string | undefined {
  const functions = ROOM_LISTS.filter((name) => typeof access?.[name] === 'function')
  return accessProblem(access, { ignoredFields: [...functions, ignoredField] })
}

/** Returns the lists unchanged if a token can carry them, and otherwise undefined. */
export function findShortLists({ rooms, readOnly, moderates, documents }: GivenLists) {
  const lists = { rooms, readOnly, moderates, documents }
  const hasFunction = Object.values(lists).some((list) => typeof list === 'function')

  return hasFunction || countJsonBytes(lists) > LISTS_BYTES_MAX ? undefined : (lists as Lists)
}

/**
 * Returns the shared token's lists, for an access whose own are too long. It grants no room, and
 * keeps the private documents only if all that is said about them fits.
 */
export function narrowSharedLists(given: GivenLists): Lists {
  const leaveOut = (list: RoomList | undefined) =>
    Array.isArray(list) && list.length === 0 ? [] : LEFT_OUT

  const rooms = leaveOut(given.rooms)
  const { documents } = given
  const readOnly = listOnly(given.readOnly)?.filter(
    (name) => name === '*' || DOCUMENT_ID.test(name),
  )

  return findShortLists({ rooms, documents, readOnly }) ?? { rooms, documents: leaveOut(documents) }
}

/** Resolves to the lists of a scoped token, for each of these scopes that the access allows. */
export async function decideScopes(
  given: GivenLists,
  wanted: readonly string[],
): Promise<[scope: string, lists: Lists][]> {
  // In a token, a name that ends in `*` is a prefix. It would grant rooms that nobody has decided.
  const scopes = [...new Set(wanted)].filter((scope) => !scope.endsWith('*'))
  const wantedRooms = scopes.filter((scope) => parseDocumentScope(scope) === undefined)

  const [rooms, readOnly, moderates] = await Promise.all(
    ROOM_LISTS.map((name) => readList(name, given[name], wantedRooms)),
  )

  return scopes.flatMap((scope) => {
    const document = parseDocumentScope(scope)
    const lists =
      document === undefined
        ? narrowToRoom({ rooms, readOnly, moderates }, scope)
        : narrowToDocument({ ...given, readOnly: listOnly(given.readOnly) }, document)

    return lists === undefined ? [] : [[scope, lists]]
  })
}

/**
 * Resolves to the lists that say which of these rooms a revocation lets the user keep. Rooms that
 * do not fit are left out, which only has their keys changed.
 */
export async function decideKeptRooms(given: GivenLists, heldRooms: readonly string[]) {
  const kept = { rooms: [] as string[], readOnly: [] as string[] }
  let bytes = 0

  for (let at = 0; at < heldRooms.length && bytes < KEPT_BYTES_MAX; at += SCOPES_PER_REQUEST_MAX) {
    const wanted = heldRooms.slice(at, at + SCOPES_PER_REQUEST_MAX)
    for (const [, { rooms = [], readOnly = [] }] of await decideScopes(given, wanted)) {
      kept.rooms.push(...rooms)
      kept.readOnly.push(...readOnly)
      bytes += countJsonBytes([...rooms, ...readOnly])
    }
  }

  return kept
}

function countJsonBytes(value: unknown): number {
  return new TextEncoder().encode(JSON.stringify(value)).length
}

function narrowToRoom({ rooms, readOnly = [], moderates = [] }: Lists, room: string) {
  const narrow = (list: readonly string[]) => (matches(list, room) ? [room] : [])
  const lists = { readOnly: narrow(readOnly), moderates: narrow(moderates) }

  return matches(rooms, room) ? { rooms: [room], documents: [], ...lists } : undefined
}

function narrowToDocument(lists: Pick<Lists, 'documents' | 'readOnly'>, document: string) {
  const isAllowed = DOCUMENT_ID.test(document) && matches(lists.documents, document)
  const readOnly = isReadOnly(lists, { document }) ? [document] : []

  return isAllowed ? { rooms: [], documents: [document], readOnly } : undefined
}

async function readList(name: string, list: RoomList | undefined, wanted: readonly string[]) {
  if (typeof list !== 'function') {
    return list
  }

  // A function that forgets to return its list must not allow every room, as a missing list does.
  const names: unknown = wanted.length === 0 ? [] : await list([...wanted])
  if (!Array.isArray(names) || !names.every((each) => typeof each === 'string')) {
    throw new TypeError(`the function for \`${name}\` must return a list of names`)
  }

  // In a list, this would also make every private document read-only.
  if (name === 'readOnly' && names.includes('*')) {
    throw new TypeError("a function decides only about rooms, so pass `readOnly: ['*']` as a list")
  }

  return names
}

/** Functions are asked only about rooms. */
function listOnly(list: RoomList | undefined): readonly string[] | undefined {
  return typeof list === 'function' ? undefined : list
}
