// Calls between Chromium instances behind emulated NATs, with network changes and TURN.

import { edge, type Lab, natlab } from '../../nat/lab.ts'
import {
  type Caller,
  checkChatPath,
  createCaller,
  eventually,
  waitForMedia,
  waitForNoTurnReport,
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
