// The parts of `document.members` that need the user directory. This file is loaded on demand, so
// an application without logins does not download it.
//
// A *share* tells a user about a document that it has been added to. The *catalogue* is the private
// document that lists all of the user's other documents.

import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { fetchKeys, getUsers, type Users } from '../users/index.ts'
import { listedName, syncCatalogue } from './catalogue.ts'
import type { Sharing } from './member-directory.ts'
import type { OpenDocuments } from './open-documents.ts'
import { deleteShare, putShare } from './shares.ts'

/** How long we wait for the catalogue to sync, before we use this device's copy of it. */
const NAME_WAIT_MS = 3_000

/** `knownName` is undefined if the document was opened by its URL. */
export function createSharing(
  documents: OpenDocuments,
  documentId: string,
  knownName?: string,
): Sharing {
  const { host, edge } = documents
  const users = getUsers(host.waypost)

  // If the catalogue has no name for the document either, it is shared with an empty one.
  const findName = async () =>
    knownName ?? listedName(await syncCatalogue(documents, NAME_WAIT_MS), documentId)

  return {
    findUserId: (peerId) => users.findUserId(peerId),
    findUser: (userId) => users.requireRecord(userId, { bypassCache: true }),
    listPeerIds: (userId) => listPeerIds(users, userId),
    checkKey: (peerId) => users.checkKey(peerId),
    withdrawShare: (peerId) => deleteShare(documents, documentId, peerId),

    async prepareShare(user) {
      const peerId = user.id
      const publishedKeys = await fetchKeys(host, edge, user)
      const name = await findName()

      return {
        identity: { ...publishedKeys, id: parsePeerId(peerId) },
        async send() {
          if (peerId !== host.self.id) {
            await putShare(documents, documentId, name, publishedKeys)
          }
        },
      }
    },
  }
}

/** Resolves to the ids of all identities that a user has or had, trusted or not. */
async function listPeerIds(users: Users, userId: string): Promise<string[]> {
  // This device remembers (pins) one identity for each user. If the directory has a newer one, that
  // awaits the application's approval.
  const pinned = await users.requirePin(userId, { bypassCache: true })
  const unapproved = pinned.change
  const identities = unapproved === undefined ? [pinned] : [pinned, unapproved]

  return identities.flatMap((identity) => {
    const formerPeerIds = users.pins.table.listFormerKeys(identity)
    return [...formerPeerIds, identity.id]
  })
}
