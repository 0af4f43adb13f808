# Lets the CronJob of vault.yaml have a CA signed that lives for a week, and cannot sign further CAs.
path "pki/root/sign-intermediate" {
  capabilities        = ["update"]
  required_parameters = ["ttl", "max_path_length"]
  allowed_parameters = {
    csr             = []
    common_name     = []
    ttl             = ["168h"]
    max_path_length = ["0"]
  }
}
