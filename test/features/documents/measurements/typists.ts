// Measures the rows that a crowd of typists writes, with whole clients in virtual time. Unlike
// costs.ts, it does not depend on one process keeping up with all of them.

import type { PrivateDocument } from '../../../../client/features/documents/index.ts'
import { SECOND, startTeam, type Tab } from '../../../sim/clients/team.ts'
import type { LongRun } from '../../../support/long-run.ts'

const TYPING_SECONDS = 90
const KEYSTROKES_EACH = 2 * TYPING_SECONDS

export const typists: LongRun = {
  size: 30,
  async run(size, { seed }) {
    const team = await startTeam({ seed })
    const members: { tab: Tab; notes: PrivateDocument }[] = []
    while (members.length < size) {
      const [admin] = members
      const url = await admin?.tab.run(() => admin.notes.members.invite('write'))
      const tab = await team.device(`typist-${members.length}`).open()
      const notes = await tab.run(
        (waypost) => team.sdk.openPrivateDocument(waypost, url ?? 'notes').ready,
      )
      members.push({ tab, notes })
    }

    await team.advance(20 * SECOND)

    const random = team.world.random('typing')
    for (const { tab, notes } of members) {
      for (let count = 0; count < KEYSTROKES_EACH; count++) {
        tab.start(() => notes.doc.getText().insert(0, 'x'), random.below(TYPING_SECONDS * SECOND))
      }
    }

    const rowsBefore = team.edge.total('rowsWritten')
    await team.advance(TYPING_SECONDS * SECOND)

    const keystrokes = size * KEYSTROKES_EACH
    await team.until(() =>
      members.every(
        ({ notes }) => notes.saved === 'edge' && notes.doc.getText().length === keystrokes,
      ),
    )

    const rowsPerSecond = (team.edge.total('rowsWritten') - rowsBefore) / TYPING_SECONDS
    const faults = rowsPerSecond > 1 ? ['The edge wrote more than one row per second.'] : []
    return { faults, counts: { keystrokes, rowsPerSecond } }
  },
}
