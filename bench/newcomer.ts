// Measures how soon a newcomer knows the name of everyone in a full room (see pages/lobby-*.ts).
// The newcomer is a browser, and the other members are each library's real client in Node.

import { once } from 'node:events'
import { PartySocket } from 'partysocket'
import { type Benchmark, caveatsOf, inTurns, progress, WAYPOST, within } from './benchmark.ts'
import { openBrowser } from './browser.ts'
import { BROADBAND, FIBRE } from './internet.ts'
import { Network } from './network.ts'
import type {} from './pages/lobby.ts'
import { gather, ROOM } from './scaling.ts'
import { openStage } from './stage.ts'

const LIBRARIES = [WAYPOST, 'PartyKit'] as const
const OTHER_MEMBERS = 99
const VISIT_MS_MAX = 60_000

async function gatherAtPartyKit(stack: AsyncDisposableStack, port: number): Promise<void> {
  const joins = Array.from({ length: OTHER_MEMBERS }, (_, index) => {
    const query = { name: `Member ${index}` }
    const socket = new PartySocket({ host: `127.0.0.1:${port}`, party: 'lobby', room: ROOM, query })
    stack.defer(() => socket.close())

    return once(socket, 'message')
  })

  await within(VISIT_MS_MAX, "filling PartyKit's room", Promise.all(joins))
}

export const newcomer: Benchmark = {
  name: 'newcomer',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const { internet, ports, urlOf } = await openStage(stack, 'lobby', LIBRARIES, BROADBAND)
    const newPage = await openBrowser(stack, await internet.launchOptions('guest'))

    // The members are as far from the servers as a host would be.
    progress.show('filling the rooms')
    const network = stack.use(new Network(FIBRE))
    await gatherAtPartyKit(stack, await network.route(ports.PartyKit))

    const crowd = await gather(stack, await network.route(ports[WAYPOST]), OTHER_MEMBERS)

    async function visit(library: (typeof LIBRARIES)[number]): Promise<number> {
      await using page = await newPage()
      await crowd.idle()
      await page.goto(urlOf(library, 'guest', { room: ROOM, members: `${OTHER_MEMBERS}` }))
      const time = page.evaluate(() => sawEveryone)

      return await within(VISIT_MS_MAX, `seeing everyone with ${library}`, time)
    }

    progress.show('warming up')

    for (const library of LIBRARIES) {
      await visit(library)
    }

    return [
      {
        name: 'newcomer',
        title: 'A newcomer sees everyone in a room of 100',
        unit: 'ms',
        samples: await inTurns(LIBRARIES, rounds, visit),
        goals: [{ max: 1.9, relativeTo: 'PartyKit' }],
        caveats: caveatsOf(internet.caveat),
      },
    ]
  },
}
