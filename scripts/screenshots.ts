// `npm run screenshots` retakes the dashboard's pictures in the docs. It runs the tour of
// `npm run demo`, and keeps that network running until the charts have some history. The pictures
// show real measurements, so take them on an idle machine.
//
//   npm run screenshots -- [--minutes <length of the history>] [--folder <path>]

import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import type { Page } from 'playwright-core'
import sharp from 'sharp'
import { startChromium } from '../test/support/pages/browser.ts'
import { freePort } from '../test/support/servers/local-edge.ts'
import { buildEdge } from './build-edge.ts'
import { Narrator } from './demo/narrator.ts'
import { Network } from './demo/network.ts'
import { TOUR } from './demo/tour.ts'
import { startTourServer } from './demo/tour-server.ts'
import { root } from './paths.ts'

const OTHER_NETWORK_LOADS_MS = 3_000

const { minutes, folder } = parseArgs({
  options: {
    minutes: { type: 'string', default: '5' },
    folder: { type: 'string', default: join(root, 'docs', 'images') },
  },
}).values

/** Reduces a picture to 256 colours, so that the guide loads quickly. */
const save = (name: string, picture: Buffer) =>
  sharp(picture).png({ palette: true }).toFile(join(folder, name))

async function takePictures(page: Page, { url, adminToken }: Network): Promise<void> {
  await page.goto(tour.url)
  await page.getByRole('button', { name: 'Mail reaches a peer' }).click()
  await page.locator('canvas.graph[data-settled="true"]').waitFor()
  await save('tour.png', await page.screenshot())

  await page.getByRole('button', { name: 'A message takes an onion route' }).click()
  await sleep(OTHER_NETWORK_LOADS_MS)
  await page.locator('canvas.graph[data-settled="true"]').waitFor()
  await save('onion-route.png', await page.screenshot())

  await page.goto(`${url}/#network`)
  await page.locator('canvas.graph[data-settled="true"]').waitFor()
  await page.locator('.peer-option', { hasText: 'library' }).first().click()
  await page.getByText('Not banned.').waitFor()
  await save('network.png', await page.screenshot())
  await save('history.png', await page.locator('.charts-panel').screenshot())

  await page.goto(`${url}/#admin`)
  await page.getByLabel('Admin token').fill(adminToken)
  await page.getByRole('button', { name: 'Sign in' }).click()
  await page.getByText('POST /network/blacklist').waitFor()
  await save('administration.png', await page.screenshot({ fullPage: true }))
}

await buildEdge()
const browser = await startChromium()
const network = new Network(await freePort())
const narrator = new Narrator(TOUR, false)
const tour = await startTourServer({
  port: await freePort(),
  edgePort: network.port,
  state: () => ({ steps: narrator.steps, peers: network.names }),
})

try {
  await network.startEdge()

  for (const step of TOUR) {
    await narrator.tell(() => step.run(network, narrator))
  }

  network.keepTalking()
  console.log(`\nWaiting until ${network.url} has ${minutes} minutes of history …`)
  await sleep(Math.max(0, Number(minutes) * 60 - narrator.seconds) * 1_000)
  await takePictures(
    await browser.newPage({ viewport: { width: 1_366, height: 768 }, reducedMotion: 'reduce' }),
    network,
  )
  console.log(`The pictures are in ${folder}`)
} finally {
  tour.close()
  await Promise.all([browser.close(), network.close()])
}
