// Calls between Chromium instances behind emulated NATs, with network changes, TURN and a slow
// connection.

import { setTimeout as sleep } from 'node:timers/promises'
import { edge, type Lab, natlab } from '../../nat/lab.ts'
import {
  type Caller,
  checkChatPath,
  createCaller,
  eventually,
  measureVideo,
  waitForMedia,
  waitForNoTurnReport,
  waitUntilBlocked,
} from './caller.ts'

type Print = (line: string) => void

async function enter(lab: Lab, client: string): Promise<Caller> {
  const page = await lab.page(client)
  await page.context().grantPermissions(['camera', 'microphone'])
  const caller = await createCaller(page)
  await caller('join', edge, 'call')

  return caller
}

async function timeFlow(event: string, pair: readonly Caller[], print: Print): Promise<void> {
  const startedMs = performance.now()
  await Promise.all(pair.map((caller) => waitForMedia(caller)))
  print(
    `${event}: sound and pictures flow both ways after ${Math.round(performance.now() - startedMs)} ms`,
  )
}

/** Moves a client behind a new NAT. */
async function move(client: string, type: string): Promise<void> {
  await natlab('nat', `${client}-${type}`, type)
  await natlab('move', client, `${client}-${type}`)
}

async function callAndMove(lab: Lab, print: Print): Promise<Caller[]> {
  const pair = await Promise.all([enter(lab, 'ada'), enter(lab, 'bob')])
  await Promise.all(pair.map((caller) => caller('share')))
  await timeFlow('the call begins', pair, print)
  await move('ada', 'symmetric')
  await timeFlow('Ada moves to another symmetric NAT', pair, print)

  return pair
}

export async function callWithTurn(lab: Lab, print: Print): Promise<string[]> {
  await callAndMove(lab, print)
  return []
}

/** The edge signs credentials with a secret that coturn does not have. */
export async function callWithWrongSecret(lab: Lab, print: Print): Promise<string[]> {
  const pair = await Promise.all([enter(lab, 'ada'), enter(lab, 'bob')])
  await pair[0]('share')

  await Promise.all(pair.map((caller) => waitUntilBlocked(caller, 'turn-unreachable')))
  print('both the sender and the receiver learn that TURN does not work')
  return []
}

export async function callWithoutTurn(lab: Lab, print: Print): Promise<string[]> {
  const pair = await callAndMove(lab, print)
  await move('bob', 'port-restricted')
  await Promise.all(pair.map(waitForNoTurnReport))
  await checkChatPath('relay', pair)
  print('Bob moves to a port-restricted NAT: an event asks for TURN, and chat takes the relay')
  await move('bob', 'full-cone')
  await timeFlow('Bob moves to a full-cone NAT', pair, print)

  for (const caller of pair) {
    await eventually(
      'a connected call',
      async () =>
        (await caller('calls'))[0]?.state === 'connected' &&
        (await caller('blockages')).length === 0,
    )
  }

  return []
}

const SLOW_KBITS = 150
/** Time for the sender to estimate the bandwidth to both receivers. */
const ADAPT_MS = 20_000

/** Ada sends to Bob and Eve. Only Eve's connection is slow. */
export async function callOnSlowLine(lab: Lab, print: Print): Promise<string[]> {
  const [ada, bob, eve] = await Promise.all([
    enter(lab, 'ada'),
    enter(lab, 'bob'),
    enter(lab, 'eve'),
  ])

  await natlab('netem', 'eve', `rate=${SLOW_KBITS}`)
  await ada('share')
  await Promise.all([waitForMedia(bob), waitForMedia(eve)])
  await sleep(ADAPT_MS)

  const [[fast], [slow]] = await Promise.all([measureVideo(bob), measureVideo(eve)])
  print(`no limit: ${JSON.stringify(fast)}\n${SLOW_KBITS} kbit/s: ${JSON.stringify(slow)}`)
  return [
    ...((slow?.perSecond ?? 0) < 5 ? ['the video stalls on the slow connection'] : []),
    ...((fast?.kbits ?? 0) <= SLOW_KBITS
      ? ['the slow connection limits the bitrate of the other receiver']
      : []),
  ]
}
