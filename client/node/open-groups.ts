// The groups that one client has open with `findPeers` (finder.ts). The client's messages and link
// changes are not addressed to a particular group, so this class passes them on to all of them.

import { type FeatureHost, oncePer } from '../core/index.ts'
import { getLinks } from '../core/internals.ts'
import type { GroupMembers } from './group-members.ts'

interface OpenGroup {
  readonly members: GroupMembers
  close(): void
}

export class OpenGroups {
  readonly #byTag = new Map<string, OpenGroup>()

  constructor(host: FeatureHost) {
    host.peers.onMessage((from, bytes) => {
      for (const { members } of this.#byTag.values()) {
        members.receive(from, bytes)
      }
    })

    // Links to the members of a group stay open even while they are idle.
    getLinks(host).holdWhile((endpoint) =>
      [...this.#byTag.values()].some(({ members }) => members.isVerified(endpoint)),
    )
    getLinks(host).onChange((endpoint) => {
      for (const { members } of this.#byTag.values()) {
        queueMicrotask(() => members.reviewLink(endpoint))
      }
    })

    host.signal.addEventListener('abort', () => {
      for (const group of this.#byTag.values()) {
        group.close()
      }
    })
  }

  has(tag: string): boolean {
    return this.#byTag.has(tag)
  }

  add(tag: string, group: OpenGroup): void {
    this.#byTag.set(tag, group)
  }

  remove(tag: string): void {
    this.#byTag.delete(tag)
  }
}

export const getOpenGroups = oncePer((host: FeatureHost) => new OpenGroups(host))
