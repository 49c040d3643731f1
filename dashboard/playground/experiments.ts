// The things that a visitor can try, each with its explanation, its code and its script.

import { sleep } from '../../protocol/core/base/promises.ts'
import { requestJson } from '../edge/request.ts'
import { bytes, plural } from '../format.ts'
import { findFrames, GUESTS, type Outage, type Stage } from './stage.ts'
import type { Story } from './story.ts'
import type { Visit } from './visit.ts'

/** Resolves to a suggestion of what to try next. */
export type Script = (stage: Stage, story: Story) => Promise<string>

export interface Experiment {
  readonly title: string
  readonly explanation: string
  /** What is cut while its switch is on. */
  readonly outage?: Outage
  /** True if its effect appears in the picture of the edge. */
  readonly isShownAtEdge?: boolean
  code(visit: Visit): string
  /** Runs when its switch is turned on, or its button is clicked. */
  readonly script: Script
  /** Runs when its switch is turned off. Without it, the experiment has a button instead. */
  readonly offScript?: Script
  /** Something other than an outage that lasts while its switch is on. */
  readonly effect?: { isPresent(stage: Stage): boolean; undo(stage: Stage): void }
  /** True if its script does not wait until Ada and Bob are connected. */
  readonly runsWhileDisconnected?: boolean
}

const PATHS = { direct: 'directly', relay: 'through the relay', mailbox: 'from his mailbox' }
/** What each user types into the shared packing list. */
const ITEMS = {
  ada: ['a compass', 'apples', 'plasters', 'a torch'],
  bob: ['sandwiches', 'a camera', 'sun cream', 'tea'],
} as const
const HEALTH_POLL_MS = 3_000
/** Rooms on a deployed edge report every five minutes by default, so we wait for eight. */
const HEALTH_POLLS_MAX = 160

export const WELCOME: Experiment = {
  title: 'Two real clients in one room',
  explanation:
    'A room is where people who are online find each other, to share messages and cursors.',
  code: ({ edge, room, password }) => `// Paste this into your browser’s console to join them.
const { createClient } = await import('${edge}/waypost.js')
const waypost = createClient({ edge: '${edge}' })
const password = '${password}'
const room = waypost.room('${room}', { password, presence: { name: 'You' } })
await room.channel('chat').send('Hello from the console')`,

  async script(stage, story) {
    const { ada, bob } = stage

    await story.step('Saying hello', async () => {
      ada.notes.moveToOwnLine()
      bob.notes.moveToOwnLine()
      await story.deliver(ada, bob, 'Hi Bob! Ready for Saturday?')
      await story.deliver(bob, ada, 'Almost. Let’s finish the list.')
      await story.deliver(ada, bob, 'I’m in the document now.')

      return 'Ada and Bob met in a room at your edge, and said hello.'
    })

    await connectDirectly(stage, story)

    return 'Type in either window, or flip a switch to break something.'
  },
}

const BLOCK_DIRECT: Experiment = {
  title: 'Block the direct connection',
  explanation:
    'When a firewall keeps two people apart, their room relays the messages, and none is lost.',
  outage: 'direct',
  code: () => `// Your code is the same on either path.
const chat = room.channel('chat')
chat.on('message', (text) => show(text))

const { via } = await chat.send('Still there?') // 'direct' or 'relay'`,

  async script(stage, story) {
    const { ada, bob } = stage

    await story.step('Sending a message while the connection breaks', async () => {
      const delivery = story.deliver(ada, bob, 'Still there?')
      stage.devices.cut('direct')
      const { via = 'relay' } = await delivery

      return `Ada wrote just as the connection broke, and Bob got it ${PATHS[via]}.`
    })

    await story.step('Answering', async () => {
      const { via = 'relay' } = await story.deliver(bob, ada, 'Didn’t miss a word.')
      return `His answer came back ${PATHS[via]}.`
    })

    return 'Write a message yourself, or turn the switch off again.'
  },

  async offScript(stage, story) {
    await connectDirectly(stage, story)
    return 'Next, see how they do without the edge.'
  },
}

const CUT_EDGE: Experiment = {
  title: 'Cut off the edge',
  explanation:
    'People keep editing over their direct connection while your server is down, and the document is saved when it returns.',
  outage: 'edge',
  code: () => `import { openDocument } from 'waypost/documents'

const notes = openDocument(room)
notes.doc.getText('notes').insert(0, 'a compass')
notes.on('status', ({ saved }) => show(saved)) // 'device', and later 'edge'`,

  async script(stage, story) {
    const { ada, bob } = stage

    await story.step('Waiting for a direct connection', async () => {
      await story.until(() => isDirect(stage))
      stage.devices.cut('edge')
      await story.until(() => ada.room.state !== 'online' && bob.room.state !== 'online')

      return 'Neither Ada nor Bob can reach the edge.'
    })

    await story.step('Editing without a server', async () => {
      const edits = await typeOnBothSides(stage, story)
      await story.until(() => ada.notes.text === bob.notes.text)
      return `${edits}, and both can see it.`
    })

    return 'Edit the notes yourself, then turn the switch off to save them.'
  },

  async offScript({ ada, bob }, story) {
    await story.step('Saving the notes', async () => {
      await story.until(() => [ada, bob].every(({ notes }) => notes.shared.saved === 'edge'))
      return 'The edge is back, and has saved every edit from the outage.'
    })

    return 'They will still be there if you reload this page.'
  },
}

const TAKE_OFFLINE: Experiment = {
  title: 'Take Bob offline',
  explanation:
    'A mailbox at the edge keeps encrypted messages for someone who is offline, until they come back.',
  outage: 'bob',
  code: () => `import { openMail } from 'waypost/mail'

const waypost = createClient({ edge, identity: 'ada' })
const mail = openMail(waypost).channel('mail')
await mail.send('The bus leaves at 8:15.', { to: bobId })`,

  async script(stage, story) {
    const { ada, bob } = stage

    await story.step('Writing to Bob', async () => {
      await story.until(() => bob.hasMailbox)
      stage.devices.cut('bob')
      await story.until(() => ada.friend === undefined)
      await story.send(ada, 'The bus leaves at 8:15.')

      return 'Ada’s message is waiting in Bob’s mailbox.'
    })

    await story.step('Editing apart', async () => {
      const edits = await typeOnBothSides(stage, story)
      return `${edits}, each in their own copy.`
    })

    return 'Turn the switch off to bring Bob back.'
  },

  async offScript(stage, story) {
    await story.step('Fetching Bob’s mail', async () => {
      await story.until(() => stage.ada.waitingMail.size === 0)
      return 'Bob is back, and has collected his mail.'
    })
    await mergeNotes(stage, story)

    return 'Could the edge read that mail? See what it sees.'
  },
}

export const WIRETAP: Experiment = {
  title: 'See what the edge sees',
  isShownAtEdge: true,
  explanation:
    'The edge sees who talks to whom and how much, but it has no keys to read what they write.',
  code: () => `// Rooms, mail and documents are always encrypted end to end.
await chat.send('a secret cake')
await mail.send('a secret cake', { to: bobId })
notes.doc.getText('notes').insert(0, 'a secret cake')`,

  async script({ ada, wiretap }, story) {
    let secret = ''
    const earlier = new Set(wiretap.frames)

    await story.step('Typing a secret, and saving it at the edge', async () => {
      // No frame could contain the words if they were sent letter by letter.
      secret = await story.type(ada, ['a secret cake', 'a secret gift'], { isPasted: true })
      await story.until(() => ada.notes.shared.saved === 'edge')
      return `Ada typed “${secret}”, and the edge saved it.`
    })

    await story.step('Searching the frames', async () => {
      if (ada.waypost.status().transport !== 'websocket') {
        throw new Error('your network blocks WebSockets, so the clients use HTTP requests instead')
      }

      const recent = wiretap.frames.filter((frame) => !earlier.has(frame))
      const leaks = findFrames(recent, secret).length
      return `${plural(recent.length, 'frame')} crossed the sockets, and ${leaks === 0 ? 'none' : leaks} contained those words.`
    })

    return 'Add a secret of your own to the document, and search the frames for it.'
  },

  offScript: async () => 'Turn the switch on to see the frames again.',
}

const PUBLISH_FILE: Experiment = {
  title: 'Publish a file to the DHT',
  explanation:
    'The DHT (distributed hash table) keeps small public files in the shards of the edge. Anyone can fetch and verify one by its hash.',
  code: () => `import { openDht } from 'waypost/dht'

const dht = openDht(waypost)
const hash = await dht.put(postcard)
const bytes = await dht.get(hash) // On any other peer, in any room or in none`,

  async script({ ada, bob }, story) {
    const postcard = drawPostcard(ada.waypost.id)
    let hash = ''

    await story.step('Publishing a postcard', async () => {
      hash = await ada.publish(postcard)
      return 'Ada published a postcard, and got its hash.'
    })

    await story.step('Fetching it as Bob', async () => {
      const received = await story.deliver(ada, bob, hash)
      ada.showPicture(hash, postcard)
      const size = await bob.fetchPicture(received.text)

      return `She sent Bob only the hash, and he fetched the ${bytes(size)} from the DHT.`
    })

    return 'Unlike messages and documents, these files are not encrypted.'
  },
}

const ADD_PEERS: Experiment = {
  title: 'Add more peers',
  effect: { isPresent: ({ guests }) => guests.areInvited, undo: ({ guests }) => guests.remove() },
  isShownAtEdge: true,
  explanation: 'Everyone who joins a room sees who else is there, and gets connected to them.',
  code: ({ room }) => `import { createClient } from 'waypost'

const waypost = createClient({ edge })
const room = waypost.room('${room}', { password, presence: { name: 'Cleo' } })
room.on('join', (peer) => show(peer.presence.name))`,

  async script(stage, story) {
    await story.step('Starting more clients', async () => {
      await stage.guests.invite()
      await story.until(() => countGuests(stage) >= GUESTS.length)
      return `${new Intl.ListFormat('en-GB').format(GUESTS)} joined the room, and said hello.`
    })

    await story.step('Waiting for the room’s next report to /network/health', async () => {
      const peers = await waitForPeersInHealth(GUESTS.length + 2, story.signal)
      return `/network/health counts ${plural(peers, 'peer')} on this edge.`
    })

    return 'The Network page shows the whole edge.'
  },

  async offScript(stage, story) {
    await story.step('Closing their clients', async () => {
      await story.until(() => countGuests(stage) === 0)
      return 'Ada saw the others leave the room.'
    })

    return 'Turn the switch on to invite them again.'
  },
}

/** Shown instead of a switch's own story while another outage is in effect. */
export const SEVERAL_OUTAGES: Experiment = {
  title: 'Several outages at once',
  runsWhileDisconnected: true,
  explanation:
    'While two people cannot reach each other, their edits and messages wait, and none is lost.',
  code: () => `// Your code does not change. The client reconnects and catches up by itself.
room.on('state', (state) => show(state)) // 'offline', and later 'online'`,

  async script(stage, story) {
    const { ada, bob } = stage
    const { outages } = stage.devices
    const isOnlyOutage = (outage: Outage) => outages.size === 1 && outages.has(outage)

    // The other switches have been turned off again, so the relay works.
    if (isOnlyOutage('direct')) {
      await mergeNotes(stage, story)
      return 'They are talking through the relay. Turn the last switch off too.'
    }

    await story.step('Editing apart', async () => {
      await story.until(() => ada.friend === undefined && bob.friend === undefined)
      const edits = await typeOnBothSides(stage, story)
      return `You stopped them. ${edits}, each in their own copy.`
    })

    return isOnlyOutage('edge')
      ? 'Only the edge can set up a new direct connection. Bring it back, and the edits merge.'
      : 'Turn the switches off, and the edits merge.'
  },
}

export const EXPERIMENTS = [BLOCK_DIRECT, CUT_EDGE, TAKE_OFFLINE, WIRETAP, PUBLISH_FILE, ADD_PEERS]

function isDirect({ ada, bob }: Stage): boolean {
  if (typeof RTCPeerConnection !== 'function') {
    throw new Error('this browser has no WebRTC, so everything goes through the relay')
  }

  return ada.friend?.via === 'direct' && bob.friend?.via === 'direct'
}

function connectDirectly(stage: Stage, story: Story): Promise<void> {
  return story.step('Opening a direct connection', async () => {
    await story.until(() => isDirect(stage))
    return 'They connected directly, so their chat now bypasses the edge.'
  })
}

/** Resolves to the beginning of a sentence that says what they typed. */
async function typeOnBothSides({ ada, bob }: Stage, story: Story): Promise<string> {
  const [hers, his] = await Promise.all([story.type(ada, ITEMS.ada), story.type(bob, ITEMS.bob)])
  return `Ada typed “${hers}” and Bob “${his}”`
}

function mergeNotes({ ada, bob }: Stage, story: Story): Promise<void> {
  return story.step('Merging the notes', async () => {
    await story.until(() => ada.notes.text === bob.notes.text)
    return 'The two copies of the notes have merged, with everyone’s edits.'
  })
}

function countGuests({ ada }: Stage): number {
  return ada.guests.filter(({ name, via }) => GUESTS.includes(name) && via !== undefined).length
}

/** Polls /network/health until it counts at least `peersMin` peers, and resolves to the count. */
async function waitForPeersInHealth(peersMin: number, signal: AbortSignal): Promise<number> {
  for (let poll = 0; poll < HEALTH_POLLS_MAX; poll++) {
    const result = await requestJson<{ peers: number }>('network/health', { signal })
    if ('failure' in result) {
      throw new Error(result.failure.message.replace(/\.$/, ''))
    }

    if (result.value.peers >= peersMin) {
      return result.value.peers
    }

    await sleep(HEALTH_POLL_MS, signal)
  }

  throw new Error('the new peers have not been counted yet')
}

/** The author's id makes the file unique, so Bob cannot get it from another visitor's Ada. */
function drawPostcard(authorId: string): string {
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 220 70">
  <desc>A postcard from ${authorId}</desc>
  <path fill="#ffd9b8" d="M0 0h220v70H0z"/>
  <circle fill="#ff8f66" cx="152" cy="28" r="16"/>
  <path fill="#a48bf0" d="M0 48 28 26l24 16 34-32 44 38 22-12 20 10 24-22 24 18v28H0z"/>
  <path fill="#fff" d="m86 10 15 13-9-2-6 6-5-6-9 2z"/>
  <path fill="#5b3fd6" d="M0 60q44-22 100-3t120-5v18H0z"/>
</svg>`
}
