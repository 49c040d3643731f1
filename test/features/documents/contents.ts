// Reads the text of a document, and waits for its state, through the public API.

import { expect } from 'vitest'
import type { SharedDocument } from '../../../client/features/documents/index.ts'

export const body = ({ doc }: Pick<SharedDocument, 'doc'>) => doc.getText('body')
export const text = (document: Pick<SharedDocument, 'doc' | 'saved'>) => body(document).toString()
export const saved = (document: Pick<SharedDocument, 'saved'>, place = 'edge') =>
  expect.poll(() => document.saved).toBe(place)
export const synced = (document: SharedDocument) => expect.poll(() => document.state).toBe('online')
export const shows = (document: SharedDocument, content: string) =>
  expect.poll(() => text(document)).toBe(content)
