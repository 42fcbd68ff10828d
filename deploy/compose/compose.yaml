# A development server beside an application. It forgets everything when it stops: never use it for real secrets.
# Build the image first: docs/guides/local-development.md#run-the-server-in-a-container
services:
  keyward:
    image: keyward
    pull_policy: never # a public image of this name would be somebody else's
    command:
      - server
      - --dev
      - --dev-root-token-id=root
      - --dev-listen-address=0.0.0.0:8200
      - --dev-secrets=/secrets/app.env
    environment:
      KEYWARD_ADDR: http://127.0.0.1:8200
      KEYWARD_TOKEN: root
    ports: ["127.0.0.1:8200:8200"]
    # The folder is mounted, because an editor replaces the file.
    volumes: ["./secrets:/secrets:ro"]
    healthcheck:
      test: [CMD, keyward, kv, list, dev]
      interval: 5s

  # Replace the image and the command with your application's.
  app:
    image: keyward
    pull_policy: never
    command: [kv, get, dev/env]
    environment:
      KEYWARD_ADDR: http://keyward:8200
      KEYWARD_TOKEN: root
    depends_on:
      keyward:
        condition: service_healthy
