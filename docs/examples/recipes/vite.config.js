// Forwards the client's requests to a node in development, as a reverse proxy does in production.
import { defineConfig } from 'vite'

// biome-ignore lint/style/noDefaultExport: Vite loads the default export
export default defineConfig({
  server: {
    proxy: {
      '/push': {
        target: 'http://127.0.0.1:7400',
        ws: true,
        rewrite: (path) => path.replace('/push', ''),
      },
    },
  },
})
