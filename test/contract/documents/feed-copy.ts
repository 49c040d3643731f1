// A feed that is open in a simulated tab, with the steps that its tests take most often.

import { expect } from 'vitest'
import type { Feed, FeedOptions } from '../../../client/features/documents/feeds/index.ts'
import type { SharedDocument } from '../../../client/features/documents/index.ts'
import type { Tab } from '../../sim/clients/team.ts'

interface CopyOptions extends FeedOptions<string> {
  /** Default: the document of a room with a password. */
  readonly document?: SharedDocument
  readonly name?: string
}

export const numbered = (from: number, to: number) =>
  Array.from({ length: to - from + 1 }, (_, index) => `${from + index}`)

export async function openFeedCopy(
  tab: Tab,
  { document, name = 'chat', ...options }: CopyOptions = {},
) {
  const { sdk } = tab.device.team
  const feed = await tab.run((waypost) => {
    const parent = document ?? waypost.room('team', { password: 'secret' })
    return sdk.openFeed(parent, name, options).ready
  })

  return new FeedCopy(tab, feed)
}

export class FeedCopy {
  readonly tab: Tab
  readonly feed: Feed<string>

  constructor(tab: Tab, feed: Feed<string>) {
    this.tab = tab
    this.feed = feed
  }

  /** A pending post ends in a question mark. */
  get texts(): string[] {
    return this.feed.posts.map(({ content, isPending }) => (isPending ? `${content}?` : content))
  }

  idOf(text: string): string {
    return this.feed.posts.find(({ content }) => content === text)!.id
  }

  run<Result>(code: (feed: Feed<string>) => Result) {
    return this.tab.run(() => code(this.feed))
  }

  post(...texts: string[]) {
    return this.run((feed) => Promise.all(texts.map((text) => feed.post(text))))
  }

  /** Posts without waiting for the edge, and gives the device time to store the posts. */
  async queue(...texts: string[]): Promise<void> {
    await this.run((feed) => void Promise.allSettled(texts.map((text) => feed.post(text))))
    await this.tab.device.team.advance(1_000)
  }

  async expectTexts(texts: readonly string[]): Promise<void> {
    await this.tab.device.team
      .until(() => this.texts.join() === texts.join())
      .finally(() => expect(this.texts).toEqual(texts))
  }
}
