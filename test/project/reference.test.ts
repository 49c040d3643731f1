// docs/reference.md is generated from the client's types. `npx vitest run test/project/reference.test.ts -u` updates it.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { root } from '../../scripts/paths.ts'

const SOURCES = {
  waypost: 'client/core/api.ts',
  'waypost/react': [
    'client/react.ts',
    'client/react/index.ts',
    'client/react/use-transfers.ts',
    'client/react/types.ts',
  ],
  'waypost/documents': 'client/documents/api.ts',
  'waypost/users': 'client/users/api.ts',
  'waypost/topics': 'client/topics/api.ts',
  'waypost/private': 'client/private/api.ts',
  'waypost/agreement': ['client/agreement/index.ts', 'client/agreement/api.ts'],
  'waypost/dag': ['client/dag/index.ts', 'client/dag/api.ts'],
  'waypost/connections': [
    'client/connections/index.ts',
    'client/connections/rank-edges.ts',
    'client/connections/types.ts',
  ],
  'waypost/compute': ['client/compute/index.ts', 'client/compute/api.ts'],
  'waypost/compute/worker': 'client/compute/worker.ts',
  'waypost/push': 'client/mail/push.ts',
  'waypost/dht': 'client/dht/api.ts',
  'waypost/node': ['client/node/index.ts', 'client/node/api.ts'],
  'waypost/peer': ['client/node/peer/index.ts', 'client/node/peer/api.ts'],
}

/** Returns a module's exported declarations with their comments. Function bodies are omitted. */
function declarationsOf(path: string): string {
  const source = readFileSync(join(root, path), 'utf8')
  const exported =
    /^(?:\/\*\*(?:(?!\*\/)[\s\S])*\*\/\n)?export (?:interface|type(?! \{)|(?:async )?function) [\s\S]*?(?=\n\n|$(?![\s\S]))/gm
  return [...source.matchAll(exported)]
    .map(([text]) => text.replace(/^(export (?:async )?function [\s\S]*?\n?\)?: .*?) \{\n[\s\S]*$/m, '$1'))
    .join('\n\n')
}

it("keeps docs/reference.md in sync with the client's types", async () => {
  const parts = Object.entries(SOURCES).map(
    ([name, paths]) =>
      `## \`${name}\`\n\n\`\`\`typescript\n${[paths].flat().map(declarationsOf).join('\n\n')}\n\`\`\`\n`,
  )
  const page = `# Reference\n\nAll types of the client, with their comments.\n\n${parts.join('\n')}`
  await expect(page).toMatchFileSnapshot(join(root, 'docs', 'reference.md'))
})
