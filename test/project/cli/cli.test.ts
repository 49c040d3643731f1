// Tests how the `waypost` command parses its arguments.

import { expect, it } from 'vitest'
import { COMMANDS } from '../../../cli/commands.ts'
import { exampleFiles } from '../../../cli/examples.ts'
import { runCli } from '../../support/servers/cli.ts'

it.each(Object.keys(COMMANDS))(
  '`waypost %s` has its own help page, and rejects an unknown option',
  async (name) => {
    expect(await runCli([name, '--help'])).toEqual({
      code: 0,
      output: expect.stringContaining(`Usage: npx waypost ${name} `),
    })
    const { code, output } = await runCli([name, '--colour'])
    expect([code, output]).toEqual([1, expect.stringContaining("Unknown option '--colour'")])
    expect(output).toContain(`npx waypost ${name} --help`)
  },
)

it.each([
  [['doctor', '--undo'], "Unknown option '--undo'"],
  [['serve', 'wrangler.json', 'more'], 'Unexpected argument "more"'],
  [['constructor'], 'There is no command "constructor"'],
])('`waypost %j` fails with a clear message', async (args, message) => {
  expect(await runCli(args)).toEqual({ code: 1, output: expect.stringContaining(message) })
})

it('tells the user of an older Node which version to install', async () => {
  const pretend = "Object.defineProperty(process.versions, 'node', { value: '24.16.0' })"
  const NODE_OPTIONS = `--import=data:text/javascript,${encodeURIComponent(pretend)}`

  expect(await runCli(['doctor'], { NODE_OPTIONS })).toEqual({
    code: 1,
    output: expect.stringContaining('Waypost needs Node 26 or newer, and this is 24.16.0.'),
  })
})

it('`waypost help` lists the commands, or explains the one that it is given', async () => {
  expect((await runCli(['help'])).output).toContain('Usage: npx waypost <command>')
  expect((await runCli(['help', 'serve'])).output).toContain('Usage: npx waypost serve ')
})

it('the starter has no comments for our linter', () => {
  expect([...exampleFiles('chat').values()].join()).not.toMatch(/biome-ignore/)
})
