// Checks that the public API is documented, and that docs/reference/ matches the source.

import { describe, expect, it } from 'vitest'
import { generatePages } from '../../../scripts/reference/pages.ts'
import { ENTRY_POINTS, exportsOf, publicApi } from '../../../scripts/reference/public-api.ts'
import { read } from '../../../scripts/repository/repository-files.ts'

describe('the public API', () => {
  const api = [...publicApi()]

  it('has a doc comment on every export and every method', () => {
    const exported = Object.keys(ENTRY_POINTS).flatMap((entryPoint) => [
      ...exportsOf(entryPoint).values(),
    ])
    const methods = api.flatMap(({ name, members }) =>
      members
        .filter(({ isMethod }) => isMethod)
        .map((it) => ({ ...it, name: `${name}.${it.name}` })),
    )

    const bare = [...exported, ...methods].filter(({ comment }) => comment.text === '')
    expect(bare.map(({ name }) => name)).toEqual([])
  })

  // The reference copies signatures from the source, so it would omit an inferred type.
  it('declares the return type of every function', () => {
    const inferred = api.filter(({ kind, code }) => kind === 'function' && code.endsWith(')'))
    expect(inferred.map(({ name }) => name)).toEqual([])
  })

  it('has an example on every function, and on every method of a handle', () => {
    const isHandle = (name: string, code: string) =>
      /\bextends .*\b(?:Handle|Closable)\b/.test(code) ||
      /^(?:(?:Room|Private)?Channel|Identities|IncomingFile|DocumentMembers|DhtCalls|TestEdge|Controls)$/.test(
        name,
      )

    const bare = api.flatMap(({ name, kind, code, comment, members }) => [
      ...(kind === 'function' && comment.examples.length === 0 ? [name] : []),
      ...members
        .filter((it) => isHandle(name, code) && it.isMethod && it.comment.examples.length === 0)
        .map((it) => `${name}.${it.name}`),
    ])

    expect(bare).toEqual([])
  })
})

describe('the reference', () => {
  it.each([...generatePages()])('matches the source in %s', (path, text) => {
    expect(read(path), 'Run `npm run reference`').toBe(text)
  })

  it('gives the cause and the remedy of every error code', () => {
    const source = read('protocol/core/base/errors.ts').split('export type ErrorCode')[0] ?? ''
    const code = source.replaceAll(/^ *(?:\/\/|\/?\*).*$/gm, '')
    const codes = [...code.matchAll(/^ {2}'?([a-z-]+)'?:|[=|] '([a-z-]+)'/gm)].map(
      ([, a, b]) => a ?? b,
    )
    const entries = read('docs/reference/errors.md').matchAll(
      /^### `(.+)`\n\n(?:.+\n)+\n\*\*What to do:\*\*/gm,
    )
    expect([...entries].map(([, name]) => name).sort()).toEqual(codes.sort())
  })
})
