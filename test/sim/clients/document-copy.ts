// A document that is open in a simulated tab, with the steps that scenarios take most often.

import { expect } from 'vitest'
import type {
  PrivateDocument,
  PrivateDocumentOptions,
  ReadyDocument,
  SharedDocument,
} from '../../../client/features/documents/index.ts'
import { SECOND, type Tab } from './team.ts'

/** Long enough for an edit to be stored at the edge, and to reach the other members. */
export const SETTLE_MS = 20 * SECOND

export async function openCopy(tab: Tab, nameOrUrl: string, options?: PrivateDocumentOptions) {
  const { sdk } = tab.device.team
  return new DocumentCopy(
    tab,
    await tab.run((waypost) => sdk.openPrivateDocument(waypost, nameOrUrl, options).ready),
  )
}

/** Opens the document of a room with a password. */
export async function openRoomCopy(tab: Tab, name: string, password = 'secret') {
  const { sdk } = tab.device.team
  return new DocumentCopy(
    tab,
    await tab.run((waypost) => sdk.openDocument(waypost.room(name, { password })).ready),
  )
}

/** Opens a private document without waiting for its content, which a new one lacks offline. */
export async function openDraft(tab: Tab, name: string) {
  const { team } = tab.device
  const document = await tab.run((waypost) => team.sdk.openPrivateDocument(waypost, name))
  await team.until(() => document.id)

  return new DocumentCopy(tab, document as ReadyDocument<PrivateDocument>)
}

/** Resolves to the sorted names in the user's list of documents, once it has had time to sync. */
export async function listNames(tab: Tab) {
  const { team } = tab.device
  await team.advance(SETTLE_MS)

  const listed = await tab.run((waypost) => team.sdk.listDocuments(waypost))
  return listed.map(({ name }) => name).sort()
}

export class DocumentCopy<Document extends SharedDocument = ReadyDocument<PrivateDocument>> {
  readonly tab: Tab
  readonly document: Document

  constructor(tab: Tab, document: Document) {
    this.tab = tab
    this.document = document
  }

  get url(): string {
    return (this.document as Document & { readonly url: string }).url
  }

  get text(): string {
    return this.document.doc.getText().toString()
  }

  run<Result>(code: (document: Document) => Result) {
    return this.tab.run(() => code(this.document))
  }

  /** Appends text, and waits until it is saved in the given place. */
  async append(text: string, place: SharedDocument['saved'] = 'edge'): Promise<void> {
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
