// The parts of `document.members` that need the user directory. This file is loaded on demand, so
// an application without logins does not download it.
//
// A *share* tells a user about a document that it has been added to. The *catalogue* is the private
// document that lists all of the user's other documents.

import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { fetchKeys, getUsers } from '../users/index.ts'
import { listedName, syncCatalogue } from './catalogue.ts'
import type { Sharing } from './member-list.ts'
import type { OpenDocuments } from './open-documents.ts'
import { deleteShare, putShare } from './shares.ts'

/**
 * How long we wait for the catalogue, which has the name of a document that was opened by its URL.
 */
const NAME_WAIT_MS = 3_000

export function createSharing(
  documents: OpenDocuments,
  document: string,
  knownName?: string,
): Sharing {
  const { host, edge } = documents
  const users = getUsers(host.waypost)
  return {
    findUserId: (id) => users.findUserId(id),
    find: (userId) => users.find(userId, { isFresh: true }),
    async listKeys(userId) {
      const pin = await users.findPin(userId, { isFresh: true })

      // The *pin* is the key that this device has recorded for the user. Its `change` is a newer
      // key that still awaits the application's approval, and counts too.
      const records = pin.change === undefined ? [pin] : [pin, pin.change]
      return records.flatMap((record) => [...users.pins.table.listFormerKeys(record), record.id])
    },
    checkKey: (id) => users.checkKey(id),
    withdraw: (id) => deleteShare(documents, document, id),
    async prepareShare(user) {
      const keys = await fetchKeys(host, edge, user)
      const name = knownName ?? listedName(await syncCatalogue(documents, NAME_WAIT_MS), document)

      return {
        identity: { ...keys, id: parsePeerId(user.id) },
        async send() {
          if (user.id !== host.self.id) {
            await putShare(documents, document, name, keys)
          }
        },
      }
    },
  }
}
