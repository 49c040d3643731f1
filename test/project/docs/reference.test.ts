// Checks that the public API is documented, and that docs/reference/ matches the source. All of its
// pages except the list of errors are generated:
// `npx vitest run test/project/docs/reference.test.ts -u` updates them.

import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { mapLinks } from '../../../scripts/docs/markdown.ts'
import { formatMarkdown } from '../../../scripts/format/markdown.ts'
import { root } from '../../../scripts/paths.ts'
import { withCore } from '../../../workers/core/index.ts'
import * as features from '../../../workers/features.ts'
import { read } from '../repository/repository-files.ts'
import { ENTRY_POINTS, exportsOf, publicApi } from './public-api.ts'
import { fileOf, generatedBy, PAGES, referencePage } from './reference-pages.ts'

const pageAt = (file: string) => join(root, 'docs', 'reference', file)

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
  it('has a page for each entry point of the package', () => {
    expect(Object.keys(PAGES).sort()).toEqual(Object.keys(ENTRY_POINTS).sort())
  })

  it.each(Object.keys(PAGES))('matches the source of %s', async (entryPoint) => {
    await expect(referencePage(entryPoint)).toMatchFileSnapshot(pageAt(fileOf(entryPoint)))
  })

  it('lists every setting with its default, range and description', async () => {
    await expect(settingsPage()).toMatchFileSnapshot(pageAt('settings.md'))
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

const SETTINGS_INTRO = `Settings go under \`[vars]\` in \`wrangler.toml\`. If one is invalid, the commands that run or deploy the edge stop and name it, and an edge
that is already running answers every request with \`misconfigured\`.

\`\`\`toml
[vars]
ROOM_PEERS_MAX = 50
ORIGINS = "https://my-app.example"
\`\`\`

Cloudflare limits each setting and secret to 5 KB. That is about 135 UUIDs in \`TOKENS_REVOKED\`, or 250 IPv4 ranges in \`ADDRESSES\`. For longer
lists, use an [\`authorize\` hook](../guides/access.md) or Cloudflare's firewall.

The tokens in \`ROOM_TOKENS_PER_SECOND\` are those of a token bucket, and are unrelated to access tokens. A room allows a burst of two seconds.`

const SECRETS_INTRO = `Secrets must not appear in \`wrangler.toml\`. Set each one with \`npx wrangler secret put NAME\`. [Operations](../operations.md#secrets) explains how to
generate and rotate them.`

const TITLES: Readonly<Record<string, string>> = { dht: 'DHT', private: 'Private routes' }

function settingsPage(): string {
  const all = withCore(features).flatMap(({ name: feature, settings = {} }) =>
    Object.entries(settings).map(([name, setting]) => ({ ...setting, name, feature })),
  )
  const entryOf = ({
    name,
    description,
    default: value,
    min,
    max,
    isSecret,
  }: (typeof all)[number]) => {
    const range = min === undefined ? '' : ` Range: ${min} to ${max}.`
    // The links in descriptions are relative to docs/.
    const text = mapLinks(description, (target) => `../${target}`)
    return `### \`${name}\`\n\n${text}.${isSecret ? '' : `\n\nDefault: ${value}.${range}`}`
  }

  const groups = Map.groupBy(
    all.filter(({ isSecret }) => !isSecret),
    ({ feature }) =>
      TITLES[feature] ?? feature.replace(/^[a-z](?!-)/, (letter) => letter.toUpperCase()),
  )

  const blocks = [
    '# Settings',
    generatedBy("the declarations of the edge's settings"),
    SETTINGS_INTRO,
    ...[...groups].flatMap(([title, settings]) => [`## ${title}`, ...settings.map(entryOf)]),
    '## Secrets',
    SECRETS_INTRO,
    ...all.filter(({ isSecret }) => isSecret).map(entryOf),
  ]

  return formatMarkdown(blocks.join('\n\n'))
}
