// A document that is open in a simulated tab, with the steps that scenarios take most often.

import { expect } from 'vitest'
import type {
  PrivateDocument,
  PrivateDocumentOptions,
  ReadyDocument,
} from '../../../client/documents/index.ts'
import { SECOND, type Tab } from './team.ts'

type Document = ReadyDocument<PrivateDocument>

/** Long enough for an edit to be stored at the edge, and to reach the other members. */
export const SETTLE_MS = 20 * SECOND

export async function openCopy(tab: Tab, nameOrUrl: string, options?: PrivateDocumentOptions) {
  const { sdk } = tab.device.team
  return new DocumentCopy(
    tab,
    await tab.run((waypost) => sdk.openPrivateDocument(waypost, nameOrUrl, options).ready),
  )
}

/** Resolves to the sorted names in the user's list of documents, once it has had time to sync. */
export async function listNames(tab: Tab) {
  const { team } = tab.device
  await team.advance(SETTLE_MS)

  const listed = await tab.run((waypost) => team.sdk.listDocuments(waypost))
  return listed.map(({ name }) => name).sort()
}

export class DocumentCopy {
  readonly tab: Tab
  readonly document: Document
  readonly url: string

  constructor(tab: Tab, document: Document) {
    this.tab = tab
    this.document = document
    this.url = document.url
  }

  get text(): string {
    return this.document.doc.getText().toString()
  }

  run<Result>(code: (document: Document) => Result) {
    return this.tab.run(() => code(this.document))
  }

  /** Appends text, and waits until it is saved in the given place. */
  async append(text: string, place: Document['saved'] = 'edge'): Promise<void> {
    await this.run(({ doc }) => doc.getText().insert(this.text.length, text))
    await this.until(({ saved }) => saved === place)
  }

  close(): Promise<void> {
    return this.run((document) => document.close())
  }

  until(condition: (document: Document) => boolean): Promise<void> {
    return this.tab.device.team.until(() => condition(this.document), SETTLE_MS, `${condition}`)
  }

  async expectText(text: string): Promise<void> {
    await this.until(() => this.text === text).finally(() => expect(this.text).toBe(text))
  }

  async expectClosed(code: string): Promise<void> {
    await this.until(({ state }) => state === 'closed')
    expect(this.document.error?.code).toBe(code)
  }
}
