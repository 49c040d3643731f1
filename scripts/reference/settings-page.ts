// Generates the page that lists the edge's settings, from their declarations.

import { mapLinks } from '../docs/markdown.ts'
import { formatMarkdown } from '../format-markdown.ts'
import { SETTINGS } from '../wrangler-vars.ts'

const SETTINGS_INTRO = `Settings go under \`vars\` in your wrangler configuration. If one is invalid or misspelt, Vite and \`wrangler deploy\` stop and name it. An edge
that is running with an invalid value answers every request with \`misconfigured\`.

\`\`\`json
{ "vars": { "ORIGINS": "https://my-app.example" } }
\`\`\`

Cloudflare limits each setting and secret to 5 KB. That is about 250 IPv4 ranges in \`ADDRESSES\`. For longer
lists, use an [\`authorize\` hook](../guides/access.md) or Cloudflare's firewall.

Most apps set only a few of them. [Limits](../limits.md) says when to raise one, and lists those that are fixed.`

const SECRETS_INTRO = `Secrets must not appear in that file. Set each one with \`npx wrangler secret put NAME\`. [Operations](../operations.md#secrets) explains how to
generate and rotate them.`

const DESIGNS_INTRO = `These settings exist because [the original designs](../original-designs.md) make them configurable. Their defaults suit most apps. The tokens
in \`ROOM_TOKENS_PER_SECOND\` are those of a token bucket, and are unrelated to access tokens. A room allows a burst of two seconds.`

/** The settings that an operator needs, by topic. */
const OPERATOR_SETTINGS = {
  'What the edge serves': ['FEATURES', 'NETWORKS', 'ORIGINS', 'EDGE_ORIGINS', 'REGION'],
  Logins: ['TOKEN_JWKS_URL', 'TOKEN_AUDIENCE', 'ACCESS_LEASE_MS', 'BACKEND_KEY_VERSION'],
  'Your server': ['DOCUMENT_WEBHOOK_URL'],
  'Direct connections': ['ICE_SERVERS', 'TURN_KEY_ID', 'TURN_URLS'],
  Storage: ['ALLOWANCE_SCALE', 'DOCUMENT_BYTES_MAX', 'DOCUMENT_IDLE_MS', 'FEED_RETENTION_MS'],
  'Many users behind one address': [
    'RATE_ADDRESS_PER_SECOND',
    'SOCKETS_PER_ADDRESS_MAX',
    'FREE_PASSES_PER_HOUR',
  ],
  Monitoring: ['NETWORK_VIEW', 'REPORT_EVERY_MS', 'TRACE_SAMPLE', 'TRACE_COLLECTOR'],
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

const PLACED = [...Object.values(OPERATOR_SETTINGS).flat(), ...DESIGN_SETTINGS, ...SECRETS]

/** A new feature's settings appear among these without being listed. */
const FEATURE_SETTINGS = Object.keys(SETTINGS).filter((name) => !PLACED.includes(name))

function describeSetting(name: string): { text: string; values: string } {
  const { description, default: value, min, max } = SETTINGS[name]!
  const range = min === undefined ? '' : `. Range: ${min} to ${max}`

  // The links in descriptions are relative to docs/.
  return { text: mapLinks(description, (target) => `../${target}`), values: value + range }
}

export function settingsPage(): string {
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
    "<!-- `npm run reference` generates this page from the declarations of the edge's settings. -->",
    SETTINGS_INTRO,
    ...Object.entries(OPERATOR_SETTINGS).flatMap(([title, names]) => [
      `## ${title}`,
      ...names.map(section),
    ]),
    '## Optional features',
    ...FEATURE_SETTINGS.map(section),
    '## Secrets',
    SECRETS_INTRO,
    ...SECRETS.map(section),
    '## Settings from the original designs',
    DESIGNS_INTRO,
    ['| Setting | Meaning | Default |', '|---|---|---|', ...DESIGN_SETTINGS.map(row)].join('\n'),
  ]

  return formatMarkdown(blocks.join('\n\n'))
}
