// Tests what becomes of a pending post whose author has lost access, in a simulated team.

import { describe, expect, it } from 'vitest'
import { createFile } from '../../features/documents/simulated-file.ts'
import { FakeResponse } from '../../sim/clients/platform/http.ts'
import { errorCode, HOUR, MINUTE, startTeam, type Tab } from '../../sim/clients/team.ts'
import { openFeedCopy } from './feed-copy.ts'

const PASSWORD = { password: 'secret' }

/** Bob is offline, and has a pending post with a file in the room `team`. */
async function queuePost() {
  const team = await startTeam()
  const access = { rooms: ['team', 'other'], readOnly: [] as string[] }
  const device = team.device('bob')
  const bob = await openFeedCopy(await device.open({ access }))

  device.goOffline()
  bob.tab.start(() => bob.feed.post('I quit', { files: [createFile()] }).catch(() => {}))
  await bob.expectTexts(['I quit?'])
  await team.advance(MINUTE)

  const openTab = () => {
    device.goOnline()
    return device.open({ access })
  }

  /** Opens a room's feed without waiting for it, and collects what it reports. */
  const listen = (tab: Tab, room: string) =>
    tab.run((waypost) => {
      const events: string[] = []
      const feed = team.sdk.openFeed(waypost.room(room, PASSWORD), 'chat')
      feed.on('refused', ({ content }, { code }) => events.push(`${content}: ${code}`))
      feed.on('state', (state) => state === 'closed' && events.push(state))

      return events
    })

  const countPosts = async () => {
    await team.advance(MINUTE)
    return (await openFeedCopy(await team.device('ada').open())).feed.count
  }

  return { team, access, device, bob, openTab, listen, countPosts }
}

/** Takes the errors that would otherwise be uncaught, and fail the test. */
function collectUncaught({ page }: Tab): string[] {
  const messages: string[] = []
  page.uncaught = (error) => void messages.push((error as Error).message)

  return messages
}

describe.for([
  ['its feed', 'team'],
  ['another feed', 'other'],
] as const)('a removed user whose next visit opens %s', ([, room]) => {
  async function visitAfterRemoval() {
    const scene = await queuePost()
    scene.device.crash()
    scene.access.rooms = ['other']

    const tab = await scene.openTab()
    const uncaught = collectUncaught(tab)
    const events = await scene.listen(tab, room)
    await scene.team.advance(MINUTE)

    return { ...scene, tab, events, uncaught }
  }

  it('is told of the post once', async () => {
    const { events, uncaught } = await visitAfterRemoval()

    const asUncaught = expect.stringMatching(/post in the feed 'chat' was refused.*may not join/)
    expect([...events, ...uncaught]).toEqual(
      room === 'team' ? ['I quit: not-allowed', 'closed'] : [asUncaught],
    )
  })

  it('can sign out', async () => {
    const { tab } = await visitAfterRemoval()

    await expect(tab.run((waypost) => waypost.signOut())).resolves.toBeUndefined()
  })

  it('does not publish the post after being let in again', async () => {
    const { access, tab, openTab, countPosts } = await visitAfterRemoval()
    tab.crash()
    access.rooms = ['team']
    await openFeedCopy(await openTab())

    expect(await countPosts()).toBe(0)
  })
})

it('reports the post to a page that was open during the removal', async () => {
  const { team, access, device, bob, listen } = await queuePost()
  const events = await listen(bob.tab, 'team')
  access.rooms = []
  device.sleep(2 * HOUR)
  await team.advance(2 * HOUR)

  device.goOnline()
  await team.advance(MINUTE)
  expect(events).toEqual(['I quit: not-allowed', 'closed'])
})

it('is not published by a frozen tab that wakes up after the user is back', async () => {
  const { team, access, bob, openTab, listen, countPosts } = await queuePost()
  bob.tab.page.suspend()
  access.rooms = []
  await listen(await openTab(), 'team')
  await team.advance(MINUTE)

  access.rooms = ['team']
  bob.tab.page.resume()
  expect([await countPosts(), bob.texts, bob.feed.state]).toEqual([0, [], 'online'])
})

it('lets a user who may now only read sign out, although the post had a file', async () => {
  const { team, access, device, openTab, listen } = await queuePost()
  device.crash()
  access.readOnly = ['team']

  const tab = await openTab()
  await listen(tab, 'team')
  await team.advance(MINUTE)
  await expect(tab.run((waypost) => waypost.signOut())).resolves.toBeUndefined()
})

it.for([
  ['the login has ended', 401, 1],
  ['the edge cannot verify the token', 200, 1],
  ['the application withholds the token', 403, 0],
] as const)('keeps the post unless the room is withheld: %s', async ([, status, count]) => {
  const { team, device, openTab, listen, countPosts } = await queuePost()
  device.crash()
  device.goOnline()

  const answer = () => new FakeResponse('not.a.token', { status }) as unknown as Response
  const token = async (room?: string) => (room ? answer() : team.token({ userId: 'bob' }))
  const events = await listen(await device.open({ token }), 'team')
  await team.advance(MINUTE)
  expect(events.at(-1)).toBe('closed')

  device.crash()
  await openFeedCopy(await openTab())
  expect(await countPosts()).toBe(count)
})

it('does not report a post that another tab has sent before the removal', async () => {
  const { team, access, bob, openTab, listen } = await queuePost()
  const events = await listen(bob.tab, 'team')
  bob.tab.page.suspend()
  const other = await openFeedCopy(await openTab())
  await other.expectTexts(['I quit'])
  await other.tab.close()

  access.rooms = []
  await team.advance(2 * HOUR)
  bob.tab.page.resume()
  await team.advance(MINUTE)
  expect(events).toEqual(['closed'])
})

it("reports a post once, although the room's document has feeds too", async () => {
  const { team, access, device, listen } = await queuePost()
  device.crash()
  const tab = await device.open({ access })
  const events = await listen(tab, 'team')
  await tab.run((waypost) => {
    const board = team.sdk.openDocument(waypost.room('team', PASSWORD))
    team.sdk.openFeed(board, 'comments').on('state', () => {})
  })
  await team.advance(MINUTE)

  access.rooms = []
  device.sleep(2 * HOUR)
  await team.advance(2 * HOUR)
  device.goOnline()
  await team.advance(MINUTE)
  expect(events).toEqual(['I quit: not-allowed', 'closed'])
})

describe.for(['removed', 'deleted'] as const)('in a conversation that is %s', (loss) => {
  /** Bob is offline, and has a pending post. */
  async function loseConversation() {
    const team = await startTeam()
    const [ada, bob] = [await team.device('ada').open(), await team.device('bob').open()]
    const open = (tab: Tab, nameOrUrl: string) =>
      tab.run((waypost) => team.sdk.openPrivateDocument(waypost, nameOrUrl).ready)

    const ours = await open(ada, 'dm')
    const document = await open(bob, await ada.run(() => ours.members.invite('write')))
    const chat = await openFeedCopy(bob, { document })
    bob.device.goOffline()
    await chat.queue('I quit')
    await ada.run(() => (loss === 'removed' ? ours.members.remove(bob.waypost.id) : ours.delete()))

    return { team, bob, chat, url: document.url }
  }

  it.for(['another feed', 'only the document'])('a page that opens %s reports it', async (what) => {
    const { team, bob, url } = await loseConversation()
    bob.crash()
    bob.device.goOnline()
    const tab = await bob.device.open()
    const uncaught = collectUncaught(tab)

    if (what === 'another feed') {
      await openFeedCopy(tab)
    } else {
      await tab.run((waypost) => team.sdk.openPrivateDocument(waypost, url).on('state', () => {}))
    }

    await team.advance(MINUTE)
    await tab.run((waypost) => waypost.signOut())
    expect(uncaught).toEqual([expect.stringContaining("post in the feed 'chat' was refused")])
  })

  it('a listener that posts again leaves nothing pending', async () => {
    const { team, bob, chat } = await loseConversation()
    const retries: Promise<string>[] = []
    chat.feed.on('refused', ({ content }) => retries.push(errorCode(chat.feed.post(content))))

    bob.device.goOnline()
    await team.advance(MINUTE)
    await bob.run((waypost) => waypost.signOut())
    expect(await Promise.all(retries)).toEqual([loss])
  })
})
