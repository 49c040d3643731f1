// Checks that the public API is documented, and that docs/reference/ matches the source. All of its
// pages except the list of errors are generated:
// `npx vitest run test/project/docs/reference.test.ts -u` updates them.

import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { mapLinks } from '../../../scripts/docs/markdown.ts'
import { formatMarkdown } from '../../../scripts/format/markdown.ts'
import { root } from '../../../scripts/paths.ts'
import { SETTINGS } from '../../../scripts/wrangler-vars.ts'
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
  it('has a page for each entry point of the package', () => {
    expect(Object.keys(PAGES).sort()).toEqual(Object.keys(ENTRY_POINTS).sort())
  })

  it.each(Object.keys(PAGES))('matches the source of %s', async (entryPoint) => {
    await expect(referencePage(entryPoint)).toMatchFileSnapshot(pageAt(fileOf(entryPoint)))
  })

  it('lists every setting with its default, range and description', async () => {
    const listed = [...Object.values(OPERATOR_SETTINGS).flat(), ...DESIGN_SETTINGS, ...SECRETS]
    expect(listed.sort()).toEqual(Object.keys(SETTINGS).sort())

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

const SETTINGS_INTRO = `Settings go under \`[vars]\` in \`wrangler.toml\`. If one is invalid or misspelt, the commands that run or deploy the edge stop and name it. An edge
that is running with an invalid value answers every request with \`misconfigured\`.

\`\`\`toml
[vars]
FEATURES = "agreement"
ORIGINS = "https://my-app.example"
\`\`\`

Cloudflare limits each setting and secret to 5 KB. That is about 135 UUIDs in \`TOKENS_REVOKED\`, or 250 IPv4 ranges in \`ADDRESSES\`. For longer
lists, use an [\`authorize\` hook](../guides/access.md) or Cloudflare's firewall.

Most apps set only a few of them. Limits that are not listed here are fixed, and each guide names those of its feature.`

const SECRETS_INTRO = `Secrets must not appear in \`wrangler.toml\`. Set each one with \`npx wrangler secret put NAME\`. [Operations](../operations.md#secrets) explains how to
generate and rotate them.`

const DESIGNS_INTRO = `These settings exist because [the original designs](../original-designs.md) make them configurable. Their defaults suit most apps. The tokens
in \`ROOM_TOKENS_PER_SECOND\` are those of a token bucket, and are unrelated to access tokens. A room allows a burst of two seconds.`

/** The settings that an operator needs, by topic. */
const OPERATOR_SETTINGS = {
  'What the edge serves': ['FEATURES', 'NETWORKS', 'ORIGINS', 'EDGE_ORIGINS', 'ROOM_REGION'],
  Logins: ['TOKEN_JWKS_URL', 'TOKEN_AUDIENCE', 'ACCESS_LEASE_MS', 'BACKEND_KEY_VERSION'],
  'Your server': ['DOCUMENT_WEBHOOK_URL'],
  'Direct connections': ['ICE_SERVERS', 'TURN_KEY_ID', 'TURN_URLS'],
  Storage: [
    'BUDGET_SCALE',
    'ATTACHMENT_BUDGET_SCALE',
    'USER_BUDGET_SCALE',
    'DOCUMENT_BYTES_MAX',
    'DOCUMENT_IDLE_MS',
  ],
  'Many users behind one address': [
    'RATE_ADDRESS_PER_SECOND',
    'SOCKETS_PER_ADDRESS_MAX',
    'FREE_PASSES_PER_HOUR',
  ],
  Monitoring: ['NETWORK_VIEW', 'REPORT_EVERY_MS', 'TRACE_SAMPLE', 'TRACE_COLLECTOR'],
  'Optional features': [
    'AGREEMENT_ROOMS',
    'AGREEMENT_PASSWORD_ROOMS',
    'PRIVATE_HOPS',
    'PRIVATE_TICK_MS',
    'TRACKER_SHARDS',
    'VOUCHERS_PER_DAY',
  ],
}

const DESIGN_SETTINGS = [
  'ROOM_PEERS_MAX',
  'PRESENCE_TIMEOUT_MS',
  'ROOM_TOKENS_PER_SECOND',
  'ROOM_BYTES_PER_SECOND',
  'CONNECTIONS_MAX',
  'PROOF_OF_WORK_BITS',
  'OVERLOAD_REQUESTS_PER_SECOND',
  'ATTACK_SENSITIVITY',
  'ADDRESSES',
  'COUNTRIES',
  'ASNS',
  'PATH_CENTS_MAX',
  'TURN_REGIONS',
  'DHT_REGIONS',
  'EDGES',
]

const SECRETS = Object.keys(SETTINGS).filter((name) => SETTINGS[name]?.isSecret)

function describeSetting(name: string): { text: string; values: string } {
  const { description, default: value, min, max } = SETTINGS[name]!
  const range = min === undefined ? '' : `. Range: ${min} to ${max}`

  // The links in descriptions are relative to docs/.
  return { text: mapLinks(description, (target) => `../${target}`), values: value + range }
}

function settingsPage(): string {
  const section = (name: string) => {
    const { text, values } = describeSetting(name)
    const defaults = SECRETS.includes(name) ? '' : `\n\nDefault: ${values}.`
    return `### \`${name}\`\n\n${text}.${defaults}`
  }

  const row = (name: string) => {
    const { text, values } = describeSetting(name)
    return `| \`${name}\` | ${text}. | ${values} |`
  }

  const blocks = [
    '# Settings',
    generatedBy("the declarations of the edge's settings"),
    SETTINGS_INTRO,
    ...Object.entries(OPERATOR_SETTINGS).flatMap(([title, names]) => [
      `## ${title}`,
      ...names.map(section),
    ]),
    '## Secrets',
    SECRETS_INTRO,
    ...SECRETS.map(section),
    '## Settings from the original designs',
    DESIGNS_INTRO,
    ['| Setting | Meaning | Default |', '|---|---|---|', ...DESIGN_SETTINGS.map(row)].join('\n'),
  ]

  return formatMarkdown(blocks.join('\n\n'))
}
