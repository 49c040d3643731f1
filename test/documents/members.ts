// The members of one document, with the real algorithms and fixed randomness. They pass roster
// entries to each other without an edge.

import { memoryStorage } from '../../client/core/identity/memory-storage.ts'
import type { DocumentAccess } from '../../client/documents/access-types.ts'
import { Membership } from '../../client/documents/membership.ts'
import { StoredCopy } from '../../client/documents/stored-copy.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import { documentId } from '../../protocol/documents/crypto/document-id.ts'
import { memberKeys } from '../../protocol/documents/crypto/member-keys.ts'
import { type DocumentRole, encodeLogEntry, type LogEntry } from '../../protocol/documents/entry.ts'
import { fixedSuite } from '../core/crypto/golden.ts'

export class Members {
  readonly suite: Suite
  readonly #all: Membership[] = []
  #id: Uint8Array = NO_BYTES

  constructor(seed: string) {
    this.suite = fixedSuite(seed)
  }

  async create(): Promise<Membership> {
    const [self, salt] = [await this.#newKeys(), this.suite.random(32)]
    this.#id = await documentId(this.suite.hash, self.id, salt)
    return this.open({ self, creation: { salt, role: 'admin' } })
  }

  /** Opens the document with the current roster, by default as a new identity. */
  async open(access: Partial<DocumentAccess> = {}): Promise<Membership> {
    const self = access.self ?? (await this.#newKeys())
    const device = new StoredCopy({
      isServerCopy: false,
      isRosterOnly: false,
      storage: memoryStorage(),
      name: '',
      tab: '',
      freeStorage: async () => false,
    })

    const membership = new Membership(this.suite, { id: this.#id, self, ...access }, device)
    await membership.load(this.#all[0]?.roster.entries.map(encodeLogEntry) ?? [], access.creation)
    await membership.openKeys()
    this.#all.push(membership)

    return membership
  }

  async admit(admin: Membership, role: DocumentRole): Promise<Membership> {
    const invitation = await this.#newKeys()
    await this.publish(await admin.changes.invite(invitation, role, 0))
    const guest = await this.open({ invitation })
    await this.publish(await guest.changes.join())

    return guest
  }

  async publish(entry: LogEntry | undefined): Promise<void> {
    for (const member of this.#all) {
      if (!entry || !(await member.add([encodeLogEntry(entry)]))) {
        throw new Error('the entry was refused')
      }
    }
  }

  #newKeys() {
    return memberKeys(this.suite, this.suite.random(32))
  }
}
