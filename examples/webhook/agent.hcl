auto_auth {
  method "approle" {
    config = {
      role_id_file_path                   = "webhook.role-id"
      secret_id_file_path                 = "webhook.secret-id"
      remove_secret_id_file_after_reading = false
    }
  }
}

template {
  destination = "keys"
  contents    = <<-END
    {{ with secret "secret/data/prod/webhook?alias=next-or-current" }}{{ .Data.data.key }}{{ end }}
    {{ with secret "secret/data/prod/webhook" }}{{ .Data.data.key }}{{ end }}
    {{ with secret "secret/data/prod/webhook?alias=previous-or-current" }}{{ .Data.data.key }}{{ end }}
  END
}
