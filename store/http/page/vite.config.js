/** How the dashboard is bundled. test/build-scripts/page.js turns the result into the module that nodes serve it from. */
import { fileURLToPath } from 'node:url'
import { defineConfig } from 'vite'

export default defineConfig({
  root: fileURLToPath(new URL('.', import.meta.url)),
  base: './',
  logLevel: 'warn',
  // Browsers send an Origin header for module scripts and for `crossorigin`. A node would refuse it behind a proxy that
  // replaces the Host header.
  plugins: [
    {
      name: 'classic-script',
      transformIndexHtml: {
        order: 'post',
        handler: html => html.replaceAll(' crossorigin', '').replaceAll('type="module"', 'defer')
      }
    }
  ],
  build: {
    write: false,
    assetsInlineLimit: 0,
    modulePreload: false,
    cssCodeSplit: false,
    target: 'es2022',
    rollupOptions: { output: { format: 'iife' } }
  }
})
