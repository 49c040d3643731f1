// Serves webpack's output, and a page that loads it.

import { readdirSync, readFileSync } from 'node:fs'
import { createServer } from 'node:http'

const scripts = new Map(
  readdirSync('dist').map((name) => [`/${name}`, readFileSync(`dist/${name}`)]),
)

createServer(({ url }, response) => {
  response.setHeader('Content-Type', scripts.has(url) ? 'text/javascript' : 'text/html')
  response.end(
    scripts.get(url) ?? '<!doctype html><meta charset="utf-8"><script src="/main.js"></script>',
  )
}).listen(process.env.PORT, '127.0.0.1')
