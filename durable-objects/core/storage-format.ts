// Keeps an older release away from what a newer one has stored in an object, as after a rollback.
//
// One number covers everything that objects store, in tables or under keys. An object without a
// number has the first format, which therefore costs no row. `Tables` also counts the migrations of
// each schema, so a new migration needs no new number here.

import { newerDataError } from '../../protocol/core/edge/newer-data.ts'
import { logFailure } from './log-failure.ts'

const FIRST_FORMAT = 1

/**
 * Raise this if the previous release would misread what this one stores, and make sure that those
 * writes call `markStored`.
 */
const OBJECT_FORMAT: number = 1

/** PeerJS's clients choose the keys in their object, but their ids cannot contain a colon. */
const FORMAT_KEY = 'storage:format'

/** Every object calls this first in its constructor, so it handles no event if this throws. */
export function refuseNewerFormat(storage: DurableObjectStorage): void {
  let format = FIRST_FORMAT

  try {
    format = storage.kv.get<number>(FORMAT_KEY) ?? FIRST_FORMAT
  } catch (error) {
    // Rooms and relays work without their storage. Other objects fail at their own first read.
    logFailure('an object could not read the format of its storage', error)
  }

  if (format > OBJECT_FORMAT) {
    throw newerDataError(`format ${format}`)
  }
}

/** Called with a write, so an empty object stays empty. */
export function recordFormat(storage: DurableObjectStorage): void {
  if (OBJECT_FORMAT > FIRST_FORMAT && storage.kv.get(FORMAT_KEY) !== OBJECT_FORMAT) {
    storage.kv.put(FORMAT_KEY, OBJECT_FORMAT)
  }
}
