// `waypost()` is Cloudflare's Vite plugin, together with the configuration that the edge needs.
import { defineConfig } from 'vite'
import { waypost } from 'waypost/vite'

export default defineConfig({ plugins: [waypost()] })
