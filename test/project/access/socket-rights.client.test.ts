// Complements the access table in route-access.edge.test.ts by testing what a user may do on each
// socket after it has opened. The clients skip their local permission checks, as a modified client
// would. The sockets come from /openapi.json, so a new socket route fails this test until it is
// listed here.

import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { openAgreement } from '../../../client/features/agreement/index.ts'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import type { Access } from '../../../client/features/server/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { Roster } from '../../../protocol/rooms/client/roster.ts'
import { body, saved, shows } from '../../features/documents/helpers.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

/**
 * Performs an action as `user`, and resolves to true if it had an effect. `other` is a second user
 * who has all rights.
 */
type Action = (user: ReadyWaypost, other: ReadyWaypost, name: string) => Promise<boolean>

async function isAccepted(call: Promise<unknown>): Promise<boolean> {
  const code = await codeOf(call)
  expect(['none', 'not-allowed']).toContain(code)
  return code === 'none'
}

async function shareDocument(user: ReadyWaypost, other: ReadyWaypost, name: string) {
  const theirs = await openPrivateDocument(other, name).ready
  return [
    await openPrivateDocument(user, await theirs.members.invite('write')).ready,
    theirs,
  ] as const
}

const ACTIONS = {
  '/v1/rooms/{room}': {
    async send(user, other, name) {
      ;(await other.room(name).ready).channel('chat').on('message', () => {})
      return isAccepted(
        (await user.room(name).ready).channel('chat').send('hello', { to: other.id }),
      )
    },
    async showPresence(user, other, name) {
      const theirs = await other.room(name).ready
      await user.room(name, { presence: { name: 'Eve' } }).ready
      await expect.poll(() => theirs.peers.length).toBe(1)

      return theirs.peers[0]?.presence.name === 'Eve'
    },
  },
  '/v1/topics/{room}': {
    publish: async (user, _, name) => isAccepted((await openTopic(user, name).ready).send('hello')),
  },
  '/v1/documents/{id}': {
    async edit(user, other, name) {
      const [own] = await shareDocument(user, other, name)
      body(own).insert(0, 'hello')
      await expect.poll(() => own.saved === 'edge' || own.error?.code === 'read-only').toBe(true)

      return own.saved === 'edge'
    },
    async showCursor(user, other, name) {
      const [own, theirs] = await shareDocument(user, other, name)
      own.updatePresence({ name: 'Eve' })

      // The edge stores an edit 0.3 seconds after it was made, which is long after it has relayed
      // the presence update.
      body(theirs).insert(0, 'later')
      await Promise.all([saved(theirs), shows(own, 'later')])
      return theirs.peers[0]?.presence.name === 'Eve'
    },
  },
  // Voting needs four members, so it is tested in
  // test/features/agreement/closed-edge.client.test.ts.
  '/v1/agreements/{room}': {
    found: async (user, _, name) => isAccepted(openAgreement(await user.room(name).ready).ready),
  },
  // These sockets open only for users who have the right to perform every action on them.
  '/v1/mailboxes/{id}': {},
  '/v1/private/notices': {},
  '/compat/peerjs/peerjs': {},
  '/compat/tracker': {},
  '/compat/y-webrtc': {},
} satisfies Record<string, Record<string, Action>>

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET, AGREEMENT_ROOMS: '*' } })
  vi.spyOn(Roster.prototype, 'requireRight').mockReturnValue()
})
afterAll(() => edge.stop())

describe('rights on open sockets', () => {
  it('covers every socket route of the edge', async () => {
    const response = await fetch(`${edge.url}/openapi.json`)
    const { paths } = (await response.json()) as {
      paths: Record<string, { get?: { responses: object } }>
    }
    const sockets = Object.keys(paths).filter((path) => 101 in (paths[path]?.get?.responses ?? {}))
    expect(sockets.sort()).toEqual(Object.keys(ACTIONS).sort())
  })

  it.each<readonly [Access, readonly string[]]>([
    [{ rights: ['join'] }, []],
    [{ rights: ['join', 'send'] }, ['send', 'publish', 'edit', 'found']],
    [{ rights: ['join', 'presence'] }, ['showPresence', 'showCursor']],
    // A token's `rooms` and `readOnly` do not apply to documents.
    [{ readOnly: ['room *'] }, ['showPresence', 'edit', 'showCursor']],
    [{ readOnly: ['other'] }, ['send', 'showPresence', 'publish', 'edit', 'showCursor', 'found']],
  ])('a user with %j can do exactly %j', async (access, expected) => {
    const user = await openClient(edge.url, withAccess(access))
    const other = await openClient(edge.url, withAccess({}))
    const done: string[] = []

    for (const [name, act] of Object.values(ACTIONS).flatMap((actions) =>
      Object.entries<Action>(actions),
    )) {
      if (await act(user, other, newRoom())) {
        done.push(name)
      }
    }

    expect(done).toEqual(expected)
  })
})
