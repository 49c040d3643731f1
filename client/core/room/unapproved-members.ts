// Provides `room.unapproved`: the members whose key contradicts the user that the edge has named.

import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { Room } from '../api.ts'
import { oncePerMicrotask } from '../base/machine-runner.ts'
import type { ActiveRoom } from './active-room.ts'

export class UnapprovedMembers {
  /** Each change produces a new array. */
  list: Room['unapproved'] = []
  readonly #updateSoon: () => void

  constructor(room: ActiveRoom, onChange: () => void) {
    this.#updateSoon = oncePerMicrotask(() => {
      const list = room.members
        .filter(({ access }) => access?.isImpostor)
        .map(({ id, connectionId, access }) => ({ id, connectionId, userId: access?.statedUserId }))

      if (JSON.stringify(list) !== JSON.stringify(this.list)) {
        this.list = list
        onChange()
      }
    })
  }

  /**
   * Schedules an update if this member's arrival or departure can have changed the list. An update
   * scans all members, so doing one for every arrival would make joining take quadratic time.
   */
  check({ access }: KnownMember): void {
    if (access?.isImpostor || this.list.length > 0) {
      this.#updateSoon()
    }
  }
}
