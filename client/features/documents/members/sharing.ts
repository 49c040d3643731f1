// The parts of `document.members` that need the user directory. This file is loaded on demand, so
// an application without logins does not download it.

import { DOCUMENT_SCOPE } from '../../../../protocol/core/access/access.ts'
import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../../protocol/core/base/formats/bytes.ts'
import { seal } from '../../../../protocol/core/crypto/hpke.ts'
import type { PeerId } from '../../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../../protocol/core/identity/peer-id-codec.ts'
import {
  SHARE_NAME_LENGTH_MAX,
  shareContext,
} from '../../../../protocol/features/documents/shares.ts'
import type { UserRecord } from '../../../../protocol/features/users/directory.ts'
import {
  fetchKeys,
  getUsers,
  requestDirectory,
  type UserKeys,
  type Users,
} from '../../users/index.ts'
import { deleteShare, listedName, syncCatalogue } from '../list/catalogue.ts'
import type { OpenVaults } from '../vault/open-vaults.ts'

/** How long we wait for the catalogue to sync, before we use this device's copy of it. */
const NAME_WAIT_MS = 3_000

/** Looks up users, and tells them about one document. */
export class Sharing {
  readonly users: Users
  readonly #vaults: OpenVaults
  readonly #id: string
  readonly #name: string | undefined

  /** `name` is undefined if the document was opened by its URL. */
  constructor(vaults: OpenVaults, id: string, name: string | undefined) {
    this.users = getUsers(vaults.host.waypost)
    this.#vaults = vaults
    this.#id = id
    this.#name = name
  }

  findUser(userId: string): Promise<UserRecord> {
    return this.users.requireRecord(userId, { bypassCache: true })
  }

  /** Resolves to the ids of all identities that a user has or had, trusted or not. */
  async listPeerIds(userId: string): Promise<string[]> {
    const { users } = this

    // This device remembers (pins) one identity for each user. If the directory has a newer one,
    // that awaits the application's approval.
    const pinned = await users.requirePin(userId, { bypassCache: true })
    const unapproved = pinned.change
    const identities = unapproved === undefined ? [pinned] : [pinned, unapproved]

    return identities.flatMap((identity) => {
      const formerPeerIds = users.pins.table.listFormerKeys(identity)
      return [...formerPeerIds, identity.id]
    })
  }

  /** Fetches the user's published keys. Call `send` once the user is a member. */
  async prepareShare(user: UserRecord) {
    const vaults = this.#vaults
    const keys = await fetchKeys(vaults.host, vaults.edge, user)

    // If the catalogue has no name for the document either, it is shared with an empty one.
    const name = this.#name ?? listedName(await syncCatalogue(vaults, NAME_WAIT_MS), this.#id)

    return {
      identity: { ...keys, id: parsePeerId(user.id) },
      send: async () => {
        if (user.id !== vaults.host.self.id) {
          await this.#putShare(name, keys)
        }
      },
    }
  }

  async #putShare(name: string, to: UserKeys): Promise<void> {
    const { host, edge } = this.#vaults
    const document = this.#id

    const plaintext = utf8(name.slice(0, SHARE_NAME_LENGTH_MAX))
    const body = await seal(host.suite, to.sealingKey, plaintext, shareContext(document))
    if (body === undefined) {
      throw new WaypostError('unverified', `'${to.userId}' has published an invalid key`, {
        hint: 'That user has to replace their identity.',
      })
    }

    // `room` selects the token for the request, which must be the one that covers this document.
    const init = { method: 'PUT', body: body.slice(), room: DOCUMENT_SCOPE + document }
    await requestDirectory(edge, `v1/documents/${document}/shares/${to.id}`, init)
  }

  withdrawShare(peerId: PeerId): Promise<void> {
    return deleteShare(this.#vaults, this.#id, peerId)
  }
}
