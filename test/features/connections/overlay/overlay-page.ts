// Drives a browser page whose client has joined an overlay, and logs the overlay's events.

import type { Page } from 'playwright-core'
import type {
  ConnectionSettings,
  Overlay,
  OverlaySendOptions,
} from '../../../../client/features/connections/index.ts'
import type { ReadyWaypost } from '../../../../client/index.ts'
import type { Report } from '../../../support/clients/report.ts'
import type { TestBrowser } from '../../../support/pages/browser.ts'

declare global {
  var member: { readonly waypost: ReadyWaypost; readonly overlay: Overlay; readonly log: string[] }
}

export interface Joining {
  readonly edge: string
  readonly home: string
  readonly temporary?: string
  readonly size: number
  readonly settings?: Partial<ConnectionSettings>
}

export class OverlayPage {
  readonly page: Page
  readonly id: string

  private constructor(page: Page, id: string) {
    this.page = page
    this.id = id
  }

  static async open(browser: TestBrowser, joining: Joining): Promise<OverlayPage> {
    const page = await browser.page()
    const id = await page.evaluate(async ({ edge, home, temporary, size, settings = {} }) => {
      const waypost = await sdk.connect(edge)
      await sdk.configure(waypost, settings)

      const log: string[] = []
      const overlay = await sdk.joinOverlay(waypost, 'test', {
        neighbour: ({ id }, isNeighbour) => log.push(`${isNeighbour ? 'joined' : 'left'} ${id}`),
        message: ({ id }, bytes) => log.push(`${new TextDecoder().decode(bytes)} from ${id}`),
        suspected: ({ id }) => log.push(`suspected ${id}`),
      })

      overlay.setSize(size)
      overlay.setGroups(`waypost/group/${home}`, temporary && `waypost/group/${temporary}`)
      globalThis.member = { waypost, overlay, log }

      return waypost.id
    }, joining)

    return new OverlayPage(page, id)
  }

  async hasNeighbours(...others: readonly OverlayPage[]): Promise<void> {
    await this.page.waitForFunction(
      (ids) => String(member.overlay.neighbours.map(({ id }) => id).sort()) === String(ids),
      others.map(({ id }) => id).sort(),
      { timeout: 45_000, polling: 50 },
    )
  }

  sends(text: string, to: OverlayPage, options: OverlaySendOptions = {}): Promise<boolean> {
    return this.page.evaluate(
      ([text, id, options]) => {
        const neighbour = member.overlay.neighbours.find((tab) => tab.id === id)
        return (
          neighbour !== undefined &&
          member.overlay.send(neighbour, new TextEncoder().encode(text), options)
        )
      },
      [text, to.id, options] as const,
    )
  }

  async logs(line: string): Promise<void> {
    await this.page.waitForFunction((line) => member.log.includes(line), line, {
      timeout: 30_000,
      polling: 50,
    })
  }

  report() {
    return this.page.evaluate(() => member.waypost.status().report as Report)
  }
}
