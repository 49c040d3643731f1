// Checks whether all clients agree at one moment. After the last fault, the run waits until this
// check reports no problems.

import type { Snapshot } from '../clients/workload.ts'
import type { Key, Violation } from './events.ts'

/** Above this number of subscribers, a topic's `size` is an estimate. */
const EXACT_TOPIC_SIZE_MAX = 10

const SAME_EDITS = 'the same edits as the others'

/** Describes how one client's edits differ from those of all clients. */
function compareEdits(own: readonly Key[], editLists: readonly (readonly Key[])[]): string {
  const allEdits = new Set(editLists.flat())
  const missing = [...allEdits].filter((edit) => !own.includes(edit))
  if (missing.length > 0) {
    return `a document without ${missing.join(', ')}`
  }

  // A client with a shorter list is reported itself.
  const isMatching = (other: readonly Key[]) =>
    other.length < own.length || other.join() === own.join()
  const hasDuplicates = own.length > allEdits.size

  return editLists.every(isMatching) && !hasDuplicates
    ? SAME_EDITS
    : `edits in the order ${own.join(', ')}`
}

export function divergences(all: readonly Snapshot[]): Violation[] {
  const subscribers = all.filter(({ topic }) => topic).length
  const editLists = all.flatMap(({ document }) => (document ? [document.edits] : []))
  return all.flatMap((client) => {
    const found: Violation[] = []
    const expect = (what: string, actual: unknown, expected: unknown) => {
      if (actual !== expected) {
        found.push({
          rule: `stuck-${what}`,
          text: `${client.name} has ${actual}, expected ${expected}`,
        })
      }
    }

    const expectPeers = (what: string, actual: readonly string[], expected: readonly string[]) =>
      expect(what, `[${actual.toSorted().join(', ')}]`, `[${expected.toSorted().join(', ')}]`)
    const others = all.filter((other) => other !== client)
    const { room, sideRoom, topic, document, feed, agreement } = client

    expect('online', client.isOnline, true)
    expectPeers('calls', client.pendingCalls.slice(0, 5), [])
    expect('unsent', client.unsent, 0)

    if (room) {
      const members = others.flatMap(({ name, room }) =>
        room ? `${name} v${room.version} connected` : [],
      )
      expect('room', room.state, 'online')
      expectPeers('presence', room.peers, members)
    }

    if (sideRoom) {
      expectPeers(
        'presence',
        sideRoom,
        others.flatMap(({ name, sideRoom }) => (sideRoom ? name : [])),
      )
    }

    if (topic) {
      expect('topic', topic.state, 'online')
    }

    if (topic && subscribers <= EXACT_TOPIC_SIZE_MAX) {
      expect('topic-size', topic.size, subscribers)
    }

    if (document) {
      expect('document', document.state, 'synced, saved at edge')
      expect('document', compareEdits(document.edits, editLists), SAME_EDITS)
    }

    if (feed) {
      expect('feed', feed.state, 'online')
      expect('feed', feed.count, Math.max(...all.map((other) => other.feed?.count ?? 0)))
    }

    if (agreement) {
      expect('agreement', agreement, 'online')
    }

    return found
  })
}
