// Lets a server read a `hostMap` without importing the client.

import { decode, listWrites, readValues } from '../../../protocol/features/documents/host-writes.ts'
import type { Doc } from '../documents/yjs.ts'

/**
 * Returns the entries of a `hostMap` in a document that your server has read. It keeps
 * `waypost/documents` out of your Worker. The players' devices have written the values, so check
 * them.
 *
 * @example
 * const winner = readHostMap(await backend.readDocument('lobby'), 'results').get('final')
 */
export function readHostMap(doc: Doc, name: string): Map<string, unknown> {
  const values = readValues(listWrites(doc.getArray(name)))
  return new Map([...values].map(([key, value]) => [key, decode(value)]))
}
