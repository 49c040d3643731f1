// Lets a guest visit a host. The host already waits in a room, and the guest opens the page with an
// empty cache, joins and sends a message, which the host answers (see pages/chat.ts).

import type { Page } from 'playwright-core'
import { byName, progress, sleep, within } from './benchmark.ts'
import { openBrowser, removeNativeAlgorithms } from './browser.ts'
import type { Internet } from './internet.ts'
import type { Conditions } from './network.ts'
import type {} from './pages/chat.ts'
import { slowDown } from './slow-cpu.ts'
import { type Library, openStage } from './stage.ts'

const VISIT_MS_MAX = 180_000
/** Time for the host and the new tab to finish starting, because they share the guest's cores. */
const SETTLE_MS = 400

export interface Guest<Name extends Library = Library> {
  readonly library: Name
  readonly lacksNativeAlgorithms?: boolean
  readonly isUdpBlocked?: boolean
  readonly isSlow?: boolean
  /** Further parameters for the guest's page. */
  readonly query?: Record<string, string>
}

/** Disposing a visit closes the guest's page, and makes the host leave the room. */
export interface Visit extends AsyncDisposable {
  readonly page: Page
  /** Resolves to the milliseconds from the start of the navigation until the event. */
  timeOf(event: 'answered' | 'direct'): Promise<number>
}

export interface Hosts<Name extends Library> {
  readonly internet: Internet
  visit(guest: Guest<Name>): Promise<Visit>
}

interface Scene<Name extends Library> {
  readonly app: string
  readonly libraries: readonly Name[]
  /** The guest's connection. */
  readonly conditions: Conditions
  readonly hostsLackNativeAlgorithms?: boolean
}

/** Opens a host for each library. One visit warms each of them up, as earlier guests would have. */
export async function openHosts<Name extends Library>(
  stack: AsyncDisposableStack,
  { app, libraries, conditions, hostsLackNativeAlgorithms }: Scene<Name>,
): Promise<Hosts<Name>> {
  const { internet, urlOf } = await openStage(stack, app, libraries, conditions)
  const newHostPage = await openBrowser(stack, await internet.launchOptions('host'))
  const newGuestPage = await openBrowser(stack, await internet.launchOptions('guest'))

  const hosts = await byName(libraries, async (library) => {
    const host = await newHostPage()
    if (hostsLackNativeAlgorithms) {
      await host.addInitScript(removeNativeAlgorithms)
    }
    await host.goto(urlOf(library, 'host'))
    return host
  })

  async function visit(guest: Guest<Name>): Promise<Visit> {
    const { library } = guest
    const host = hosts[library]
    const room = crypto.randomUUID()
    await using resources = new AsyncDisposableStack()

    const hosting = host.evaluate((room) => hostRoom(room), room)
    const [page] = await Promise.all([
      newGuestPage(),
      within(VISIT_MS_MAX, `hosting with ${library}`, hosting),
    ])
    resources.defer(() => host.evaluate((room) => leaveRoom(room), room))
    resources.use(page)
    await sleep(SETTLE_MS)

    if (guest.lacksNativeAlgorithms) {
      await page.addInitScript(removeNativeAlgorithms)
    }
    if (guest.isUdpBlocked) {
      resources.use(await internet.blockUdp(page))
    }
    if (guest.isSlow) {
      resources.use(await slowDown(page))
    }
    await page.goto(urlOf(library, 'guest', { room, ...guest.query }))

    const kept = resources.move()
    return {
      page,
      timeOf(event) {
        const time = page.evaluate((event) => globalThis.visit[event], event)
        return within(VISIT_MS_MAX, `waiting for '${event}' with ${library}`, time)
      },
      [Symbol.asyncDispose]: () => kept.disposeAsync(),
    }
  }

  progress.show('warming up')
  await byName(libraries, async (library) => {
    await using first = await visit({ library })
    await first.timeOf('answered')
    if (library !== 'PartyKit') {
      await first.timeOf('direct')
    }
  })
  return { internet, visit }
}
