// Lets a guest visit a host. The host already waits in a room, and the guest opens the page with an
// empty cache, joins and sends a message, which the host answers (see pages/chat.ts).

import type { Page } from 'playwright-core'
import { progress, sleep, within } from './benchmark.ts'
import { openBrowser, removeNativeAlgorithms } from './browser.ts'
import type { Internet } from './internet.ts'
import type { Conditions } from './network.ts'
import type {} from './pages/chat.ts'
import { slowDown } from './slow-cpu.ts'
import { type Library, openStage } from './stage.ts'

const VISIT_MS_MAX = 180_000
/** Time for the host and the new tab to finish starting, because they share the guest's cores. */
const SETTLE_MS = 400

/** What a guest and its host have in common. */
export interface Setup<Name extends Library = Library> {
  readonly library: Name
  readonly lacksNativeAlgorithms?: boolean
}

export interface Guest<Name extends Library = Library> extends Setup<Name> {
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
  readonly setups: readonly Setup<Name>[]
  /** The guest's connection. */
  readonly conditions: Conditions
}

function describeSetup({ library, lacksNativeAlgorithms }: Setup): string {
  return lacksNativeAlgorithms ? `${library} without native algorithms` : library
}

/** Opens a host for each setup. One visit warms each of them up, as earlier guests would have. */
export async function openHosts<Name extends Library>(
  stack: AsyncDisposableStack,
  { app, setups, conditions }: Scene<Name>,
): Promise<Hosts<Name>> {
  const libraries = [...new Set(setups.map(({ library }) => library))]
  const { internet, urlOf } = await openStage(stack, app, libraries, conditions)
  const newHostPage = await openBrowser(stack, await internet.launchOptions('host'))
  const newGuestPage = await openBrowser(stack, await internet.launchOptions('guest'))

  const hosts = new Map<string, Page>()
  for (const setup of setups) {
    const host = await newHostPage()
    if (setup.lacksNativeAlgorithms) {
      await host.addInitScript(removeNativeAlgorithms)
    }

    await host.goto(urlOf(setup.library, 'host'))
    hosts.set(describeSetup(setup), host)
  }

  async function visit(guest: Guest<Name>): Promise<Visit> {
    const { library } = guest
    const host = hosts.get(describeSetup(guest))
    if (host === undefined) {
      throw new Error(`the scene has no host for ${describeSetup(guest)}`)
    }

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

  for (const setup of setups) {
    await using first = await visit(setup)
    await first.timeOf('answered')

    if (setup.library !== 'PartyKit') {
      await first.timeOf('direct')
    }
  }

  return { internet, visit }
}

/**
 * Resolves to the milliseconds from the direct link until the file has arrived, or to undefined if
 * that takes longer than `limitMs`.
 */
export async function timeTransfer(visit: Visit, limitMs: number): Promise<number | undefined> {
  const startedAtMs = await visit.timeOf('direct')

  const stalled = Promise.withResolvers<undefined>()
  const timer = setTimeout(stalled.resolve, limitMs)
  const arrival = Promise.race([visit.timeOf('answered'), stalled.promise])
  const arrivedAtMs = await arrival.finally(() => clearTimeout(timer))

  return arrivedAtMs === undefined ? undefined : arrivedAtMs - startedAtMs
}
